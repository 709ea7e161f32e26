#!/bin/sh
# Serves one line that shows everything this container was given.
until stock=$(timeout 5 wget -qO- http://db:5000/stock.txt); do sleep 1; done
echo "$GREETING|$LITERAL|$SALE|$CURRENCY|$(id -u)|$(cat /run/secrets/api_key)|$stock" >/www/index.html
exec httpd -f -p 8000 -h /www
