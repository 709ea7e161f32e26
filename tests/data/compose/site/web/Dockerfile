FROM barque-test/busybox:1
COPY serve.sh /
ARG GREETING
ENV GREETING=$GREETING
CMD ["sh", "/serve.sh"]
