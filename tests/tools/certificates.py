"""Checks the certificates of a `barque dev` cluster with OpenSSL's strict mode, pkilint and a handshake as Python 3.13's.

Usage: certificates.py DIRECTORY KUBECONFIG...    with the Python of the tool `pkilint`
"""

import base64
import contextlib
import io
import json
import re
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from pkilint.bin import lint_pkix_cert

CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----\n", re.DOTALL)
# pkilint wants a dot in a DNS name. RFC 1034 does not, and clients in Pods use the name `kubernetes`.
SINGLE_LABEL = re.compile(r'Invalid domain name syntax: "[a-z]([a-z0-9-]*[a-z0-9])?"')


def openssl(stdin: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["openssl", *arguments], input=stdin, capture_output=True, text=True, check=False)


def check_certificate(name: Path, pem: str, ca: Path) -> Iterator[str]:
    verified = openssl(pem, "verify", "-x509_strict", "-CAfile", str(ca))
    if verified.returncode:
        yield f"{name}: {verified.stderr}"
    with tempfile.NamedTemporaryFile() as file, contextlib.redirect_stdout(io.StringIO()) as report:
        Path(file.name).write_text(pem)
        lint_pkix_cert.main(["lint", "--severity", "WARNING", "--format", "JSON", file.name])
    for result in json.loads(report.getvalue())["results"]:
        for finding in result["finding_descriptions"]:
            if not SINGLE_LABEL.fullmatch(finding["message"] or ""):
                yield f"{name}: {finding}"


def check_kubeconfig(path: Path, ca: Path) -> Iterator[str]:
    text = path.read_text()
    data = {name: base64.b64decode(value).decode() for name, value in re.findall(r"([a-z-]+)-data: (\S+)", text)}
    yield from check_certificate(path, data["client-certificate"], ca)
    if data["client-key"] != openssl(data["client-key"], "ec").stdout:
        yield f"{path}: the key is not SEC1 as OpenSSL writes it"
    context = ssl.create_default_context(cadata=data["certificate-authority"])
    context.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    servers = set(re.findall(r"https://([\w.-]+):(\d+)", text))
    if not servers:
        yield f"{path}: no server"
    for host, port in servers:
        try:
            with socket.create_connection((host, int(port)), timeout=30) as connection:
                context.wrap_socket(connection, server_hostname=host).close()
        except OSError as error:
            yield f"{host}:{port}: {error}"


def check_cluster(directory: Path, kubeconfigs: list[Path]) -> Iterator[str]:
    ca, front_ca = directory / "pki/ca.crt", directory / "pki/front-proxy/ca.crt"
    for pattern, issuer in [
        ("pki/ca.crt", ca),
        ("*/pki/master.crt", ca),
        ("*/pki/agent.crt", ca),
        ("pki/front-proxy/ca.crt", front_ca),
        ("*/pki/front-proxy.crt", front_ca),
    ]:
        found = [(path, pem) for path in directory.glob(pattern) for pem in CERTIFICATE.findall(path.read_text())]
        if not found:
            yield f"{pattern}: no certificate"
        for path, pem in found:
            yield from check_certificate(path, pem, issuer)
    for path in kubeconfigs:
        yield from check_kubeconfig(path, ca)


if __name__ == "__main__":
    sys.exit("\n".join(check_cluster(Path(sys.argv[1]), [Path(path) for path in sys.argv[2:]])) or 0)
