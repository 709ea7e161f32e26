"""Webhooks, an extension API server and a proxy target, for running in a Pod.

Serves HTTPS on port 8443 of all addresses, HTTP on port 8080 of the Pod's
address only, and HTTP on port 8081 of its loopback only.
"""

import json
import os
import ssl
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from threading import Thread

NAME = os.environ["POD_NAME"]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def reply(self, document: object) -> None:
        body = json.dumps(document).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        if self.headers["Upgrade"] == "echo":
            self.send_response(101)
            self.send_header("Connection", "Upgrade")
            self.send_header("Upgrade", "echo")
            self.end_headers()
            self.wfile.write(self.rfile.readline())
            self.close_connection = True
        elif self.path == "/apis":
            self.send_error(404)
        elif self.path == "/apis/pod.example.com/v1":
            things = {"name": "things", "kind": "Thing", "namespaced": False, "verbs": ["get"]}
            self.reply({"kind": "APIResourceList", "groupVersion": "pod.example.com/v1", "resources": [things]})
        else:
            self.reply({"pod": NAME})

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        response = {"uid": request["uid"]}
        if review["kind"] == "ConversionReview":
            changes = {"apiVersion": request["desiredAPIVersion"], "convertedBy": NAME}
            response["convertedObjects"] = [item | changes for item in request["objects"]]
            response["result"] = {"status": "Success"}
        else:
            response["allowed"] = request["object"]["metadata"]["labels"]["verdict"] == "allow"
            response["status"] = {"message": f"judged by {NAME}"}
        self.reply(review | {"response": response})


def main() -> None:
    for address in (os.environ["POD_IP"], 8080), ("127.0.0.1", 8081):
        Thread(target=ThreadingTCPServer(address, Handler).serve_forever, daemon=True).start()
    here = Path(__file__).parent
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(here / "tls.crt", here / "tls.key")
    server = ThreadingTCPServer(("", 8443), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    server.serve_forever()


if __name__ == "__main__":
    main()
