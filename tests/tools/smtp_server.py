#!/usr/bin/python3
"""An SMTP server for tests. It prints its port, and then each mail as a line of JSON.

It needs Debian's python3-aiosmtpd, which only /usr/bin/python3 finds.
"""

import argparse
import asyncio
import email
import email.policy
import json
import ssl

from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword


class Printer:
    async def handle_DATA(self, _server: object, _session: object, envelope: Envelope) -> str:
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        body = mail.get_content().replace("\r\n", "\n").rstrip()
        fields = {"from": envelope.mail_from, "to": envelope.rcpt_tos, "subject": mail["Subject"], "body": body}
        print(json.dumps(fields), flush=True)
        return "250 OK"


async def serve(args: argparse.Namespace) -> None:
    context = None
    if args.tls != "none":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(args.cert, args.key)
    starttls = args.tls == "starttls"

    def authenticate(_server: object, _session: object, _mail: object, _how: str, data: LoginPassword) -> AuthResult:
        login = f"{data.login.decode()}:{data.password.decode()}"
        if login == args.login:
            return AuthResult(success=True)
        # Echoes the password, so that a test notices a client that logs replies.
        return AuthResult(success=False, handled=False, message=f"535 5.7.8 {login} is wrong")

    def session() -> SMTP:
        return SMTP(
            Printer(),
            hostname="mail.test",
            tls_context=context if starttls else None,
            require_starttls=starttls,
            authenticator=authenticate,
            auth_required=bool(args.login),
            # aiosmtpd does not notice implicit TLS.
            auth_require_tls=starttls,
        )

    loop = asyncio.get_running_loop()
    server = await loop.create_server(session, args.host, args.port, ssl=None if starttls else context)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=0)
    parser.add_argument("--tls", choices=["starttls", "implicit", "none"], default="none")
    parser.add_argument("--cert")
    parser.add_argument("--key")
    parser.add_argument("--login", metavar="USER:PASSWORD", help="require this login")
    asyncio.run(serve(parser.parse_args()))
