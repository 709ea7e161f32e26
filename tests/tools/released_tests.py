"""Runs a release's black-box tests against another binary; see docs/internals/packaging.md.

Usage: released_tests.py RELEASE BINARY [NAME...] -- NEXTEST_BUILD_FLAG...

RELEASE is the directory that `make previous` filled. Each NAME selects the tests whose names contain it.
"""

import configparser
import json
import os
import shutil
import subprocess
import sys
import tempfile
from fnmatch import fnmatchcase
from pathlib import Path
from xml.etree import ElementTree

TOOLS = Path(__file__).resolve().parent
EXCEPTIONS = TOOLS.parent / "data/released-tests.ini"
# Nextest's exit code when it ran the tests and some failed.
TESTS_FAILED = 100


def read_exceptions(commit: str, tests: list[str]) -> dict[str, dict[str, str]]:
    """For each kind of exception, the reason by test."""
    file = configparser.ConfigParser(delimiters=["="], interpolation=None)
    file.read_string(EXCEPTIONS.read_text())
    found: dict[str, dict[str, str]] = {"corrected": {}, "skipped": {}, "direct": {}}
    for section in file.sections():
        kind, _, release = section.partition(" ")
        if kind not in found or (kind == "corrected" and not release):
            sys.exit(f"{EXCEPTIONS}: [{section}] is none of [corrected COMMIT], [skipped] and [direct]")
        if not commit.startswith(release):
            continue
        for pattern, reason in file.items(section):
            matching = [test for test in tests if fnmatchcase(test, pattern)]
            if not matching or not reason:
                sys.exit(f"{EXCEPTIONS}: {pattern} {'has no reason' if matching else 'matches no test'}")
            found[kind].update(dict.fromkeys(matching, reason))
    for test in found["corrected"].keys() & found["skipped"].keys():
        sys.exit(f"{EXCEPTIONS}: {test} is both corrected and skipped")
    return found


def list_tests(flags: list[str]) -> list[str]:
    """Compiles the tests, and names those that are not marked #[ignore]."""
    command = ["cargo", "nextest", "list", *flags, "--message-format", "json"]
    listed = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    if listed.returncode:
        sys.exit(listed.returncode)
    cases = json.loads(listed.stdout)["rust-suites"]["barque-tests::it"]["testcases"]
    return [name for name, case in cases.items() if not case["ignored"]]


def make_launcher(directory: Path, old: Path, new: Path) -> Path:
    """Lays out upgraded-barque.sh in a directory on the file system of `old`."""
    directory.chmod(0o755)
    os.link(old, directory / "old")
    (directory / "new").mkdir()
    (directory / "new/barque").symlink_to(new)
    return Path(shutil.copy(TOOLS / "upgraded-barque.sh", directory / "barque"))


def run(tests: set[str], program: Path, flags: list[str]) -> set[str]:
    """Runs tests under the release's own nextest configuration, and returns those that failed."""
    if not tests:
        return set()
    # The release's own predecessor is not built.
    environment = {**os.environ, "BARQUE_BIN": str(program), "BARQUE_PREVIOUS_BIN": "", "BARQUE_FETCH": "1"}
    with tempfile.TemporaryDirectory() as directory:
        config, report = Path(directory, "nextest.toml"), Path(directory, "junit.xml")
        config.write_text(f"profile.default.junit.path = '{report}'\n")
        command = ["cargo", "nextest", "run", *flags, "--tool-config-file", f"released:{config}"]
        status = subprocess.call([*command, "--", "--exact", *tests], env=environment)
        if status not in (0, TESTS_FAILED):
            sys.exit(status)
        cases = {case.attrib["name"]: {it.tag for it in case} for case in ElementTree.parse(report).iter("testcase")}
    if missing := tests - {name for name, tags in cases.items() if "skipped" not in tags}:
        sys.exit(f"no result for: {', '.join(sorted(missing))}")
    return {test for test in tests if cases[test] & {"failure", "error"}}


def check(release: Path, binary: Path, names: list[str], flags: list[str]) -> bool:
    """Whether exactly the corrected tests fail."""
    if not (binary.is_file() and os.access(binary, os.X_OK)):
        sys.exit(f"{binary} is not a program")
    tests = list_tests(flags)
    exceptions = read_exceptions(release.name, tests)
    runnable = set(tests) - exceptions["skipped"].keys()
    for name in names:
        if not any(name in test for test in runnable):
            sys.exit(f"{name} matches no test of {release.name}, or only skipped ones")
    selected = {test for test in runnable if not names or any(name in test for name in names)}
    direct = selected & exceptions["direct"].keys()
    corrected = selected & exceptions["corrected"].keys()

    with tempfile.TemporaryDirectory(dir=release) as directory:
        launcher = make_launcher(Path(directory), release / "barque", binary)
        failed = run(selected - direct, launcher, flags) | run(direct, binary, flags)

    print(f"\nRan {len(selected)} of the {len(tests)} tests of {release.name} against {binary}.")
    for test in sorted(failed & corrected):
        print(f"corrected: {test}: {exceptions['corrected'][test]}")
    for test in sorted(corrected - failed):
        print(f"error: {test} passes, but {EXCEPTIONS} lists it as corrected")
    for test in sorted(failed - corrected):
        print(f"error: {test} fails")
    return failed == corrected


def main() -> None:
    if "--" not in sys.argv[3:]:
        sys.exit(__doc__)
    split = sys.argv.index("--")
    release, binary, *names = sys.argv[1:split]
    sys.exit(0 if check(Path(release).resolve(), Path(binary).resolve(), names, sys.argv[split + 1 :]) else 1)


if __name__ == "__main__":
    main()
