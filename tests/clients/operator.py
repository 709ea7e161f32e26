"""An operator written with Kopf, as others write theirs.

    KUBECONFIG=... python3 -m kopf run --standalone -n NAMESPACE tests/clients/operator.py

It looks after `ships`: each gets a ConfigMap as its manifest, which follows
the cargo; the status says what was done; before a ship goes, it is struck off
the register, a ConfigMap that the operator does not own.
"""

import kopf
from kubernetes import client, config

GROUP, VERSION, PLURAL = "fleet.example.com", "v1", "ships"
REGISTER = "register"


@kopf.on.startup()
def configure(settings, **_):
    config.load_kube_config()
    # Kopf's own annotations and finalizer under a name of ours.
    settings.persistence.finalizer = f"{GROUP}/operator"


def enter(namespace, name, value):
    """Writes a ship into the register, or strikes it off."""
    api = client.CoreV1Api()
    api.patch_namespaced_config_map(REGISTER, namespace, {"data": {name: value}})


@kopf.on.create(GROUP, VERSION, PLURAL)
def created(body, name, namespace, spec, **_):
    manifest = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": f"{name}-manifest"},
        "data": {"cargo": spec.get("cargo", "")},
    }
    kopf.adopt(manifest)
    client.CoreV1Api().create_namespaced_config_map(namespace, manifest)
    enter(namespace, name, "at sea")
    kopf.info(body, reason="Registered", message="the ship has a manifest")
    return {"manifest": manifest["metadata"]["name"]}


@kopf.on.field(GROUP, VERSION, PLURAL, field="spec.cargo")
def loaded(old, new, name, namespace, patch, **_):
    if old is not None:
        client.CoreV1Api().patch_namespaced_config_map(f"{name}-manifest", namespace, {"data": {"cargo": new}})
    patch.status["cargo"] = new


@kopf.on.delete(GROUP, VERSION, PLURAL)
def lost(name, namespace, **_):
    enter(namespace, name, None)
