"""A CSI node driver and its registrar, for tests. Volumes are image files on loop devices.

    driver.py NAME STORAGE

STORAGE is a directory that all hosts see, with HANDLE.img for each volume. Calls are
appended to STORAGE/calls.jsonl. While STORAGE/HANDLE.METHOD.hang exists, that call does
its work but does not respond. Inline volumes are a tmpfs with the request's secrets.

csi.proto and registration.proto are found on PYTHONPATH. Upstream's files work too.
"""

import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import json_format, message_factory

Message = dict[str, Any]
Method = Callable[[Message], Message | None]

NAME, STORAGE = sys.argv[1], Path(sys.argv[2])
HOST = socket.gethostname()
ENDPOINT = Path("/var/lib/kubelet/plugins", NAME, "csi.sock")
REGISTRATION = Path("/var/lib/kubelet/plugins_registry", f"{NAME}-reg.sock")

# Path and open descriptor of each staged block volume's loop device.
devices: dict[str, tuple[str, int]] = {}


def require(condition: bool, problem: str) -> None:
    if not condition:
        raise ValueError(problem)


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    require(done.returncode == 0, done.stderr)
    return done.stdout.strip()


def mounts() -> dict[str, str]:
    """The device number of each mount point."""
    rows = [line.split() for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    return {row[4]: row[2] for row in rows}


def image(request: Message) -> Path:
    path = STORAGE / f"{request['volumeId']}.img"
    require(path.exists(), "no such disk")
    return path


def stage(request: Message) -> None:
    handle, path, disk = request["volumeId"], request["stagingTargetPath"], image(request)
    require(Path(path).is_dir(), "the staging directory is missing")
    mount = request["volumeCapability"].get("mount")
    if mount is None and handle not in devices:
        device = run("losetup", "--find", "--show", disk)
        devices[handle] = device, os.open(device, os.O_RDONLY)
        # Takes effect with the last close, so a killed test leaks no device.
        run("losetup", "--detach", device)
    elif mount is not None and path not in mounts():
        run("mount", "-t", mount["fsType"], "-o", ",".join(["loop", *mount.get("mountFlags", [])]), disk, path)


def unstage(request: Message) -> None:
    image(request)
    handle, path, table = request["volumeId"], request["stagingTargetPath"], mounts()
    if handle in devices:
        os.close(devices.pop(handle)[1])
    elif path in table:
        require(list(table.values()).count(table[path]) == 1, "still mounted elsewhere")
        run("umount", path)


def publish(request: Message) -> None:
    target, staging = Path(request["targetPath"]), request.get("stagingTargetPath")
    if str(target) in mounts():
        pass
    elif "block" in request["volumeCapability"]:
        target.touch()
        run("mount", "--bind", devices[request["volumeId"]][0], target)
    elif staging:
        require(staging in mounts(), "not staged")
        target.mkdir(exist_ok=True)
        run("mount", "--bind", "-o", "ro" if request.get("readonly") else "rw", staging, target)
    else:
        target.mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", target)
    if not staging:
        for key, value in request.get("secrets", {}).items():
            (target / Path(key).name).write_text(value)


def unpublish(request: Message) -> None:
    if request["targetPath"] in mounts():
        run("umount", request["targetPath"])


def expand(request: Message) -> None:
    require(request["volumePath"] in mounts(), "not published")
    require(image(request).stat().st_size == int(request["capacityRange"]["requiredBytes"]), "wrong size")
    run("losetup", "--set-capacity", devices[request["volumeId"]][0])


def stats(request: Message) -> Message:
    disk = os.statvfs(request["volumePath"])
    blocks = {"total": disk.f_blocks, "available": disk.f_bavail, "used": disk.f_blocks - disk.f_bfree}
    return {"usage": [{"unit": "BYTES"} | {key: count * disk.f_frsize for key, count in blocks.items()}]}


CAPABILITIES = ["STAGE_UNSTAGE_VOLUME", "GET_VOLUME_STATS", "EXPAND_VOLUME", "SINGLE_NODE_MULTI_WRITER"]
METHODS: dict[str, Method] = {
    "GetInfo": lambda _: {"type": "CSIPlugin", "name": NAME, "endpoint": str(ENDPOINT), "supportedVersions": ["1.0.0"]},
    "NotifyRegistrationStatus": lambda _: None,
    "NodeGetInfo": lambda _: {
        "nodeId": f"id-{HOST}",
        "maxVolumesPerNode": 20,
        "accessibleTopology": {"segments": {f"{NAME}/host": HOST}},
    },
    "NodeGetCapabilities": lambda _: {"capabilities": [{"rpc": {"type": kind}} for kind in CAPABILITIES]},
    "NodeStageVolume": stage,
    "NodeUnstageVolume": unstage,
    "NodePublishVolume": publish,
    "NodeUnpublishVolume": unpublish,
    "NodeExpandVolume": expand,
    "NodeGetVolumeStats": stats,
}


def handler(method: Any) -> grpc.RpcMethodHandler:
    request_type, response_type = map(message_factory.GetMessageClass, (method.input_type, method.output_type))

    def respond(message: Any, context: grpc.ServicerContext) -> Any:
        request, response, failure = json_format.MessageToDict(message), None, None
        try:
            response = METHODS[method.name](request)
        except (ValueError, KeyError, OSError) as error:
            failure = str(error)
        with (STORAGE / "calls.jsonl").open("a") as log:
            log.write(json.dumps(request | {"host": HOST, "method": method.name, "failure": failure}) + "\n")
        while context.is_active() and (STORAGE / f"{request.get('volumeId')}.{method.name}.hang").exists():
            time.sleep(0.1)
        if failure is not None:
            context.abort(grpc.StatusCode.INTERNAL, failure)
        return json_format.ParseDict(response or {}, response_type())

    return grpc.unary_unary_rpc_method_handler(respond, request_type.FromString, response_type.SerializeToString)


def serve(proto: str, name: str, path: Path) -> grpc.Server:
    service = grpc.protos(proto).DESCRIPTOR.services_by_name[name]
    handlers = {method.name: handler(method) for method in service.methods}
    server = grpc.server(ThreadPoolExecutor(16), [grpc.method_handlers_generic_handler(service.full_name, handlers)])
    server.add_insecure_port(f"unix://{path}")
    server.start()
    return server


if __name__ == "__main__":
    ENDPOINT.parent.mkdir(exist_ok=True)
    for running in [serve("csi.proto", "Node", ENDPOINT), serve("registration.proto", "Registration", REGISTRATION)]:
        running.wait_for_termination()
