"""Runs Kubernetes' own conformance tests against a cluster.

    python3 tests/tools/conformance.py DIRECTORY KUBECONFIG [FOCUS [SKIP]]
    python3 tests/tools/conformance.py DIRECTORY --prepare

--prepare only builds the suite and the images, and lists the images' names in
DIRECTORY/images, for `barque dev load`. Finished steps are not repeated.

The newest complete source of Kubernetes that Debian carries is that of 1.20,
whose suite has 311 conformance tests; what has left the API since fails and is
listed in EXPECTED. DIRECTORY keeps the source, the built suite and the images'
stamp. Images that the tests pull are made here and given their names, as no
registry has to be reached: the test server is built from source, the small web
servers are busybox. FOCUS and SKIP are regular expressions over names of tests;
without FOCUS all run, four at a time as far as they can run beside others.
The environment variable NODES is the number of the cluster's nodes (default 2).
SUITE is the path of another e2e.test, one that uses Ginkgo 2. Then nothing is
built, and no failure is expected.

Building needs root, Docker, and Debian's golang-1.19-go, debootstrap and busybox-static.
The exit code is 1 when a test fails that is not expected to.
"""

import functools
import hashlib
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import urllib.request
import xml.etree.ElementTree

POOL = "http://deb.debian.org/debian"
SOURCE = "pool/main/k/kubernetes/kubernetes_1.20.5+really1.20.2.orig.tar.gz"
SOURCE_SHA256 = "b83c0780efb182d928dc63d46488a847f161f04e40a94b96bf5247dd671ecdfc"
GO = "/usr/lib/go-1.19/bin/go"
PACKAGES = "curl,dnsutils,iproute2,netcat-openbsd,iperf,procps"
# The suite mostly waits for the cluster: build it without optimization, inlining or debug information.
QUICK_BUILD = ("-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w")

AGNHOST = "k8s.gcr.io/e2e-test-images/agnhost:2.21"
OLD = "gcr.io/kubernetes-e2e-test-images"
HTTPD = "/usr/local/apache2/htdocs"
NGINX = "/usr/share/nginx/html"
IMAGES = [
    AGNHOST,
    "k8s.gcr.io/pause:3.2",
    "docker.io/library/busybox:1.29",
    *(f"docker.io/library/{name}-alpine" for name in ("httpd:2.4.38", "httpd:2.4.39", "nginx:1.14", "nginx:1.15")),
    *(f"{OLD}/{name}:1.0" for name in ("jessie-dnsutils", "kitten", "nautilus", "nonroot", "nonewprivs")),
]

# Names of tests that fail, and why.
EXPECTED = {
    r"ServiceAccounts should (mount an API token into pods|allow opting out of API token automount)": "waits for a Secret that service accounts have had no more since 1.24",
    r"Kubectl version should check is all data is printed": "wants the long form that kubectl dropped in 1.28",
    r"kubectl describe prints relevant information for rc and pods": "wants a node's deprecated Kube-Proxy Version, which kubectl 1.36 does not print here; passes with 1.32",
    r"PublishOpenAPI .* works for CRD with validation schema": "wants the wording of kubectl's own validation; the server validates since 1.27",
    r"Daemon set .* should update pod when spec was updated and update strategy is RollingUpdate": "compares revisions with a creationTimestamp of null, which Kubernetes leaves out by now",
    r"Events API should ensure that an event can be fetched, patched": "patches the note of an Event, which Kubernetes no longer allows",
    r"Aggregator Should be able to support the 1.17 Sample API Server": "its image is not made here",
}


class Suite:
    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.source = directory / "gopath/src/k8s.io/kubernetes"
        self.environment = os.environ | {
            "GOPATH": str(directory / "gopath"),
            "GO111MODULE": "off",
            "GOFLAGS": "",
            "CGO_ENABLED": "0",
            "GOGC": "400",
        }

    def go(self, verb: str, *arguments: str) -> None:
        subprocess.run([GO, verb, *QUICK_BUILD, *arguments], cwd=self.source, env=self.environment, check=True)

    def fetch(self) -> None:
        if self.source.exists():
            return
        with urllib.request.urlopen(f"{POOL}/{SOURCE}") as answer:
            content = answer.read()
        if hashlib.sha256(content).hexdigest() != SOURCE_SHA256:
            sys.exit(f"{SOURCE} is not what it was")
        archive = self.directory / "source.tar.gz"
        archive.write_bytes(content)
        part = self.directory / "part"
        subprocess.run(["rm", "-rf", part], check=True)
        part.mkdir()
        subprocess.run(["tar", "-xzf", archive, "--strip-components=1", "-C", part], check=True)
        # Service accounts have had no Secrets of their own since 1.24.
        framework = part / "test/e2e/framework/util.go"
        text = framework.read_text()
        framework.write_text(text.replace("return len(t.Secrets) > 0, nil", "return t != nil, nil"))
        self.source.parent.mkdir(parents=True, exist_ok=True)
        part.rename(self.source)
        archive.unlink()

    def build(self) -> None:
        if (self.directory / "e2e.test").exists():
            return
        self.go("build", "-o", f"{self.directory}/bindata", "./vendor/github.com/go-bindata/go-bindata/go-bindata")
        embedded = {
            "test/e2e/generated/bindata.go": (
                [],
                ["test/conformance/testdata", "test/e2e/testing-manifests", "test/e2e_node/testing-manifests", "test/images", "test/fixtures"],
            ),
            "staging/src/k8s.io/kubectl/pkg/generated/bindata.go": (["-nocompress"], ["translations"]),
        }
        for output, (options, directories) in embedded.items():
            ignored = [word for pattern in (".jpg", ".png", ".md", r"BUILD(\.bazel)?") for word in ("-ignore", pattern)]
            command = [f"{self.directory}/bindata", "-nometadata", *options, "-o", output, "-pkg", "generated", *ignored]
            subprocess.run([*command, *(f"{directory}/..." for directory in directories)], cwd=self.source, check=True)
        self.go("build", "-o", f"{self.directory}/agnhost", "./test/images/agnhost")
        self.go("build", "-o", f"{self.directory}/nnp", "./test/images/nonewprivs")
        self.go("build", "-o", f"{self.directory}/ginkgo", "./vendor/github.com/onsi/ginkgo/ginkgo")
        self.go("test", "-c", "-vet=off", "-o", f"{self.directory}/e2e.part", "./test/e2e")
        (self.directory / "e2e.part").rename(self.directory / "e2e.test")

    def debian(self) -> pathlib.Path:
        """The root file system of the test server's image."""
        root, part = self.directory / "debian", self.directory / "debian.part"
        if not root.exists():
            subprocess.run(["rm", "-rf", "--one-file-system", part], check=True)
            subprocess.run(["debootstrap", "--variant=minbase", f"--include={PACKAGES}", "bookworm", part, POOL], check=True)
            # Every host gets a copy of the image.
            unused = ("var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/locale", "usr/share/man")
            subprocess.run(["rm", "-rf", *(part / path for path in unused)], check=True)
            part.rename(root)
        return root

    def images(self) -> None:
        (self.directory / "images").write_text("".join(f"{name}\n" for name in IMAGES))
        if subprocess.run(["docker", "image", "inspect", *IMAGES], capture_output=True).returncode == 0:
            return
        with tempfile.TemporaryDirectory(dir=self.directory) as scratch:
            root = pathlib.Path(scratch, "agnhost")
            subprocess.run(["cp", "-al", self.debian(), root], check=True)
            (root / "uploads").mkdir()
            (root / "agnhost-2").symlink_to("agnhost")
            subprocess.run(["cp", self.directory / "agnhost", root], check=True)
            subprocess.run(f"cp {self.source}/test/images/agnhost/porter/localhost.* {root}", shell=True, check=True)
            path = "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
            image(root, AGNHOST, 'ENTRYPOINT ["/agnhost"]', 'CMD ["pause"]', path)
            # The DNS tests need only a shell and dig, which this image has.
            subprocess.run(["docker", "tag", AGNHOST, f"{OLD}/jessie-dnsutils:1.0"], check=True)
            for animal in ("kitten", "nautilus"):
                subprocess.run(f"cp {self.source}/test/images/{animal}/html/* {root}", shell=True, check=True)
                image(root, f"{OLD}/{animal}:1.0", 'ENTRYPOINT ["/agnhost"]', 'CMD ["test-webserver"]', path)

            pause = pathlib.Path(scratch, "pause")
            pause.mkdir()
            subprocess.run(["cp", self.directory / "agnhost", pause], check=True)
            image(pause, "k8s.gcr.io/pause:3.2", 'ENTRYPOINT ["/agnhost", "pause"]')

            root = busybox(pathlib.Path(scratch, "busybox"))
            path = "ENV PATH=/bin:/usr/local/bin"
            image(root, "docker.io/library/busybox:1.29", 'CMD ["sh"]', path)
            for name, pages in (("httpd:2.4.38", HTTPD), ("httpd:2.4.39", HTTPD), ("nginx:1.14", NGINX), ("nginx:1.15", NGINX)):
                image(root, f"docker.io/library/{name}-alpine", f'CMD ["httpd", "-f", "-p", "80", "-h", "{pages}"]', path)
            image(root, f"{OLD}/nonroot:1.0", "USER 1234", 'CMD ["sh"]', path)
            subprocess.run(["install", "-D", "-m", "6755", self.directory / "nnp", root / "usr/local/bin/nnp"], check=True)
            image(root, f"{OLD}/nonewprivs:1.0", 'CMD ["nnp"]', path)

    def run(self, kubeconfig: str, focus: str, skip: str) -> dict[str, str | None]:
        """What failed, by the names of tests; nothing for those that passed."""
        report, flags = new_report(self.directory, kubeconfig)
        arguments = [f"{self.directory}/e2e.test", "--", *flags]
        serial, conformance = r"\[Serial\]", r"\[Conformance\]"
        if focus:
            runs = [(1, focus, skip)]
        else:
            runs = [(4, conformance, "|".join(filter(None, [serial, skip]))), (1, f"{serial}.*{conformance}", skip)]
        with open(self.directory / "log", "wb") as log:
            for number, (nodes, chosen, left_out) in enumerate(runs):
                selection = [f"-nodes={nodes}", f"-focus={chosen}", f"-skip={left_out}"]
                prefix = f"-report-prefix={number}_"
                subprocess.run([f"{self.directory}/ginkgo", "-noColor", *selection, *arguments, prefix], stdout=log, stderr=log)
        outcomes: dict[str, str | None] = {}
        for path in report.glob("junit_*.xml"):
            for case in xml.etree.ElementTree.parse(path).iter("testcase"):
                if case.find("skipped") is None:
                    failure = case.find("failure")
                    outcomes[case.get("name", "")] = None if failure is None else (failure.text or "failed")
        return outcomes


def new_report(directory: pathlib.Path, kubeconfig: str) -> tuple[pathlib.Path, list[str]]:
    """Removes the last report. Returns the directory of the next, and the flags of e2e.test."""
    report = directory / "report"
    subprocess.run(["rm", "-rf", report], check=True)
    options = {"kubeconfig": kubeconfig, "provider": "skeleton", "report-dir": report, "disable-log-dump": "true", "num-nodes": os.environ.get("NODES", "2")}
    return report, [f"-{name}={value}" for name, value in options.items()]


def run_supplied(program: pathlib.Path, directory: pathlib.Path, kubeconfig: str, focus: str, skip: str) -> dict[str, str | None]:
    """Like Suite.run, for the user's e2e.test. Ginkgo 2 itself keeps serial tests apart."""
    report, flags = new_report(directory, os.path.abspath(kubeconfig))
    # Ginkgo's default timeout, one hour, is for the whole suite.
    selection = ["no-color", "timeout=24h", "focus=" + (focus or r"\[Conformance\]"), *([f"skip={skip}"] if skip else [])]
    ginkgo = program.with_name("ginkgo")
    if ginkgo.is_file() and not focus:
        command = [ginkgo, "-procs=4", *(f"-{flag}" for flag in selection), program, "--"]
    else:
        command = [program, *(f"-ginkgo.{flag}" for flag in selection)]
    with open(directory / "log", "wb") as log:
        code = subprocess.run([*command, *flags], stdout=log, stderr=log).returncode
    outcomes: dict[str, str | None] = {}
    for path in report.glob("junit_*.xml"):
        for case in xml.etree.ElementTree.parse(path).iter("testcase"):
            name = case.get("name", "")
            # A panic or an interruption is an error. Setup steps are listed too, without "[It]".
            if problems := case.findall("failure") + case.findall("error"):
                outcomes[name] = (problems[0].text or "").strip().partition("\n")[0] or "failed"
            elif name.startswith("[It]") and case.find("skipped") is None:
                outcomes.setdefault(name, None)
    if code != 0 and not any(outcomes.values()):
        sys.exit(f"{command[0]} exited with {code}; the log is {directory}/log")
    return outcomes


def busybox(root: pathlib.Path) -> pathlib.Path:
    for directory in ("bin", "etc", "proc", "sys", "dev", "var/run", "root", "home", HTTPD[1:], NGINX[1:]):
        (root / directory).mkdir(parents=True)
    (root / "tmp").mkdir(mode=0o1777)
    subprocess.run(["cp", "/bin/busybox", root / "bin"], check=True)
    for applet in subprocess.run(["busybox", "--list"], capture_output=True, text=True, check=True).stdout.split():
        if applet != "busybox":
            (root / "bin" / applet).symlink_to("busybox")
    (root / "etc/passwd").write_text("root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\nnobody:x:65534:\n")
    for pages in (HTTPD, NGINX):
        (root / pages[1:] / "index.html").write_text("<html><body><h1>It works!</h1></body></html>\n")
    return root


def image(root: pathlib.Path, name: str, *changes: str) -> None:
    options = [word for change in changes for word in ("--change", change)]
    tar = subprocess.Popen(["tar", "-C", root, "--owner=0", "--group=0", "--numeric-owner", "-c", "."], stdout=subprocess.PIPE)
    subprocess.run(["docker", "import", *options, "-", name], stdin=tar.stdout, stdout=subprocess.DEVNULL, check=True)
    if tar.wait() != 0:
        sys.exit(f"{root} was not packed")


def main() -> None:
    directory, kubeconfig = pathlib.Path(sys.argv[1]).absolute(), sys.argv[2]
    focus, skip = (sys.argv[3:] + ["", ""])[:2]
    directory.mkdir(parents=True, exist_ok=True)
    if supplied := os.environ.get("SUITE"):
        program = pathlib.Path(supplied).absolute()
        if not (program.is_file() and os.access(program, os.X_OK)):
            sys.exit(f"SUITE must be the path of e2e.test: {program} is not an executable file")
        run, expected = functools.partial(run_supplied, program, directory), {}
    else:
        suite = Suite(directory)
        suite.fetch()
        suite.build()
        suite.images()
        run, expected = suite.run, EXPECTED
    if kubeconfig == "--prepare":
        return
    outcomes = run(kubeconfig, focus, skip)
    surprises = 0
    for name, failure in sorted(outcomes.items()):
        if failure is not None:
            reason = next((why for pattern, why in expected.items() if re.search(pattern, name)), None)
            surprises += reason is None
            print(f"FAILED {name}\n    {reason or failure.strip().splitlines()[-1][:300]}")
    passed = sum(failure is None for failure in outcomes.values())
    print(f"{passed} of {len(outcomes)} tests passed; the log is {directory}/log")
    sys.exit(1 if surprises or not outcomes else 0)


if __name__ == "__main__":
    main()
