"""A device plugin for tests. Its devices, a and b of example.com/zero, are both /dev/zero.

    plugin.py STATE

STATE is a directory, which containers get read-only at /plugin. A device is unhealthy while
STATE/ID.unhealthy exists. PreStartContainer appends the device IDs to STATE/starts.
The plugin prefers the highest IDs, and registers again when its socket is removed.

deviceplugin.proto is found on PYTHONPATH.
"""

import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc

api, services = grpc.protos_and_services("deviceplugin.proto")

STATE = Path(sys.argv[1])
KUBELET = Path("/var/lib/kubelet/device-plugins/kubelet.sock")
ENDPOINT = KUBELET.with_name("zero.sock")
POLL_SECONDS = 0.1


class Plugin:
    def GetDevicePluginOptions(self, _request: Any, _context: grpc.ServicerContext) -> Any:
        return api.DevicePluginOptions(pre_start_required=True, get_preferred_allocation_available=True)

    def ListAndWatch(self, _request: Any, context: grpc.ServicerContext) -> Iterator[Any]:
        sent = None
        while context.is_active():
            devices = [
                {"id": name, "health": "Unhealthy" if (STATE / f"{name}.unhealthy").exists() else "Healthy"}
                for name in "ab"
            ]
            if devices != sent:
                sent = devices
                yield api.ListAndWatchResponse(devices=devices)
            time.sleep(POLL_SECONDS)

    def GetPreferredAllocation(self, request: Any, _context: grpc.ServicerContext) -> Any:
        (container,) = request.container_requests
        ids = sorted(container.available_ids)[-container.allocation_size :]
        return api.PreferredAllocationResponse(container_responses=[{"ids": ids}])

    def Allocate(self, request: Any, _context: grpc.ServicerContext) -> Any:
        (container,) = request.container_requests
        response = {
            "envs": {"ZERO": ",".join(container.ids), "OVERRIDDEN": "plugin"},
            "mounts": [{"host_path": str(STATE), "container_path": "/plugin", "read_only": True}],
            "devices": [
                {"host_path": "/dev/zero", "container_path": f"/dev/zero-{name}", "permissions": "rw"}
                for name in container.ids
            ],
        }
        return api.AllocateResponse(container_responses=[response])

    def PreStartContainer(self, request: Any, _context: grpc.ServicerContext) -> Any:
        with (STATE / "starts").open("a") as starts:
            starts.write("".join(request.ids))
        return api.PreStartContainerResponse()


def serve_until_removed() -> None:
    server = grpc.server(ThreadPoolExecutor(8))
    services.add_DevicePluginServicer_to_server(Plugin(), server)
    server.add_insecure_port(f"unix://{ENDPOINT}")
    server.start()
    try:
        # The authority that grpc-go sends for NVIDIA's plugin.
        options = [("grpc.default_authority", str(KUBELET).replace("/", "%2F"))]
        request = api.RegisterRequest(version="v1beta1", endpoint=ENDPOINT.name, resource_name="example.com/zero")
        with grpc.insecure_channel(f"unix://{KUBELET}", options) as channel:
            services.RegistrationStub(channel).Register(request, timeout=30, wait_for_ready=True)
        while ENDPOINT.exists():
            time.sleep(POLL_SECONDS)
    except grpc.RpcError as error:
        print(error, flush=True)
        time.sleep(1)
    finally:
        server.stop(None).wait()


if __name__ == "__main__":
    while True:
        serve_until_removed()
