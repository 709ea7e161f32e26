"""Kubernetes' Python client at its default settings against a cluster.

    KUBECONFIG=... python3 -I tests/clients/scenario.py NAMESPACE

The namespace exists. Prints `kill the leader`, and waits for a line of input.
Ends with status 0 and the line `all good`, or with the
traceback of what was not as expected.
"""

import asyncio
import datetime
import logging
import os
import ssl
import sys
import threading
import time

import urllib3
from kubernetes import aio, client, config, dynamic, informer, watch
from kubernetes.client.exceptions import ApiException
from kubernetes.leaderelection import electionconfig, leaderelection
from kubernetes.leaderelection.resourcelock.leaselock import LeaseLock

DEADLINE_SECONDS = 120


def eventually(what, condition):
    """Waits until the condition gives something true."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        found = condition()
        if found:
            return found
        if time.monotonic() > deadline:
            raise AssertionError(f"never happened: {what}")
        time.sleep(0.05)


def refused(status, action):
    """Expects an action to be refused with a status."""
    try:
        action()
    except ApiException as error:
        assert error.status == status, error
        return error
    raise AssertionError(f"expected {status}")


def strict_verification() -> None:
    """The synchronous client takes its TLS defaults from urllib3; the asynchronous one and Kopf from Python."""
    for context in (urllib3.util.create_urllib3_context(), ssl.create_default_context()):
        assert context.verify_flags & ssl.VERIFY_X509_STRICT, (sys.version, urllib3.__version__)
    assert client.Configuration.get_default_copy().verify_ssl


def discovery():
    version = client.VersionApi().get_code()
    assert (version.major, version.minor) == ("1", "36"), version
    groups = {group.name for group in client.ApisApi().get_api_versions().groups}
    for wanted in ("apps", "batch", "autoscaling", "networking.k8s.io", "rbac.authorization.k8s.io", "storage.k8s.io"):
        assert wanted in groups, wanted


def core(namespace):
    api = client.CoreV1Api()
    body = client.V1ConfigMap(metadata=client.V1ObjectMeta(name="first", labels={"a": "b"}), data={"k": "v"})
    created = api.create_namespaced_config_map(namespace, body)
    assert created.metadata.uid and created.metadata.creation_timestamp
    assert refused(409, lambda: api.create_namespaced_config_map(namespace, body)).reason == "Conflict"
    created.data["k"] = "w"
    updated = api.replace_namespaced_config_map("first", namespace, created)
    refused(409, lambda: api.replace_namespaced_config_map("first", namespace, created))
    patched = api.patch_namespaced_config_map("first", namespace, {"data": {"l": "m"}})
    assert patched.data == {"k": "w", "l": "m"}, patched.data
    assert int(patched.metadata.resource_version) > int(updated.metadata.resource_version)
    selected = api.list_namespaced_config_map(namespace, label_selector="a=b", limit=1)
    assert [item.metadata.name for item in selected.items] == ["first"]
    refused(404, lambda: api.read_namespaced_config_map("missing", namespace))
    dry = api.create_namespaced_config_map(
        namespace, client.V1ConfigMap(metadata=client.V1ObjectMeta(name="dry")), dry_run="All"
    )
    assert dry.metadata.name == "dry"
    refused(404, lambda: api.read_namespaced_config_map("dry", namespace))

    # Watch from the list, as informers do.
    start = api.list_namespaced_config_map(namespace).metadata.resource_version
    api.create_namespaced_config_map(namespace, client.V1ConfigMap(metadata=client.V1ObjectMeta(name="second")))
    api.delete_namespaced_config_map("second", namespace)
    seen = []
    stream = watch.Watch()
    for event in stream.stream(
        api.list_namespaced_config_map, namespace, resource_version=start, timeout_seconds=DEADLINE_SECONDS
    ):
        seen.append((event["type"], event["object"].metadata.name))
        if event["type"] == "DELETED":
            stream.stop()
    assert seen == [("ADDED", "second"), ("DELETED", "second")], seen


def workloads(namespace):
    apps = client.AppsV1Api()
    template = client.V1PodTemplateSpec(
        metadata=client.V1ObjectMeta(labels={"app": "web"}),
        spec=client.V1PodSpec(containers=[client.V1Container(name="web", image="barque-test/none:1")]),
    )
    spec = client.V1DeploymentSpec(
        replicas=2, selector=client.V1LabelSelector(match_labels={"app": "web"}), template=template
    )
    apps.create_namespaced_deployment(
        namespace, client.V1Deployment(metadata=client.V1ObjectMeta(name="web"), spec=spec)
    )
    eventually("the deployment is ready", lambda: apps.read_namespaced_deployment("web", namespace).status.ready_replicas == 2)
    scale = apps.read_namespaced_deployment_scale("web", namespace)
    scale.spec.replicas = 3
    apps.replace_namespaced_deployment_scale("web", namespace, scale)
    eventually("it is scaled", lambda: apps.read_namespaced_deployment("web", namespace).status.ready_replicas == 3)
    pods = client.CoreV1Api().list_namespaced_pod(namespace, label_selector="app=web").items
    assert len(pods) == 3 and all(pod.spec.node_name for pod in pods)
    # Other kinds are accepted and shown, whoever may work on them.
    client.BatchV1Api().create_namespaced_cron_job(
        namespace,
        client.V1CronJob(
            metadata=client.V1ObjectMeta(name="nightly"),
            spec=client.V1CronJobSpec(
                schedule="0 3 * * *",
                suspend=True,
                job_template=client.V1JobTemplateSpec(
                    spec=client.V1JobSpec(
                        template=client.V1PodTemplateSpec(
                            spec=client.V1PodSpec(
                                restart_policy="Never", containers=[client.V1Container(name="c", image="i")]
                            )
                        )
                    )
                ),
            ),
        ),
    )
    job = client.BatchV1Api().read_namespaced_cron_job("nightly", namespace)
    assert job.spec.concurrency_policy == "Allow" and job.spec.successful_jobs_history_limit == 3
    client.NetworkingV1Api().create_namespaced_ingress(
        namespace,
        client.V1Ingress(
            metadata=client.V1ObjectMeta(name="web"),
            spec=client.V1IngressSpec(
                default_backend=client.V1IngressBackend(
                    service=client.V1IngressServiceBackend(name="web", port=client.V1ServiceBackendPort(number=80))
                )
            ),
        ),
    )
    assert client.NetworkingV1Api().list_namespaced_ingress(namespace).items[0].metadata.name == "web"


def events(namespace: str) -> None:
    api = client.EventsV1Api()
    event = client.EventsV1Event(
        metadata=client.V1ObjectMeta(name="inspected"),
        event_time=datetime.datetime.now(datetime.UTC).replace(microsecond=123456),
        regarding=client.V1ObjectReference(kind="Deployment", namespace=namespace, name="web"),
        type="Normal",
        action="Inspect",
        reason="Inspected",
        reporting_controller="example.com/inspector",
        reporting_instance="inspector-1",
    )
    api.create_namespaced_event(namespace, event)
    # The typed model rejects the null eventTime of an Event that was written through core/v1, also on Kubernetes:
    # https://github.com/kubernetes-client/python/issues/1616. So the controllers' Events need the dynamic client.
    (listed,) = api.list_namespaced_event(namespace, field_selector="reason=Inspected").items
    assert (listed.event_time, listed.regarding.name) == (event.event_time, "web"), listed
    core_api = client.CoreV1Api()
    eventually("controllers report", lambda: len(core_api.list_namespaced_event(namespace).items) > 1)
    resources = dynamic.DynamicClient(client.ApiClient()).resources
    for version, keys in {
        "v1": {"eventTime", "firstTimestamp", "lastTimestamp"},
        "events.k8s.io/v1": {"eventTime", "deprecatedFirstTimestamp", "deprecatedLastTimestamp"},
    }.items():
        items = resources.get(api_version=version, kind="Event").get(namespace=namespace).to_dict()["items"]
        assert len(items) > 1 and all(keys <= item.keys() for item in items), items


def access(namespace):
    review = client.AuthorizationV1Api().create_self_subject_access_review(
        client.V1SelfSubjectAccessReview(
            spec=client.V1SelfSubjectAccessReviewSpec(
                resource_attributes=client.V1ResourceAttributes(namespace=namespace, verb="create", resource="pods")
            )
        )
    )
    assert review.status.allowed
    core_api = client.CoreV1Api()
    eventually(
        "the namespace has its account",
        lambda: any(a.metadata.name == "default" for a in core_api.list_namespaced_service_account(namespace).items),
    )
    token = core_api.create_namespaced_service_account_token(
        "default", namespace, client.AuthenticationV1TokenRequest(spec=client.V1TokenRequestSpec(audiences=[]))
    )
    found = client.AuthenticationV1Api().create_token_review(
        client.V1TokenReview(spec=client.V1TokenReviewSpec(token=token.status.token))
    )
    assert found.status.authenticated, found.status
    assert found.status.user.username == f"system:serviceaccount:{namespace}:default"


def custom(namespace):
    extensions = client.ApiextensionsV1Api()
    name = f"crates.{namespace}.example.com"
    schema = {
        "type": "object",
        "properties": {
            "spec": {
                "type": "object",
                "properties": {"weight": {"type": "integer", "minimum": 1}, "label": {"type": "string", "default": "none"}},
            },
            "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
        },
    }
    extensions.create_custom_resource_definition(
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": name},
            "spec": {
                "group": f"{namespace}.example.com",
                "scope": "Namespaced",
                "names": {"plural": "crates", "singular": "crate", "kind": "Crate", "listKind": "CrateList"},
                "versions": [
                    {
                        "name": "v1",
                        "served": True,
                        "storage": True,
                        "subresources": {"status": {}},
                        "schema": {"openAPIV3Schema": schema},
                    }
                ],
            },
        }
    )

    def established():
        conditions = extensions.read_custom_resource_definition(name).status.conditions or []
        return any(c.type == "Established" and c.status == "True" for c in conditions)

    eventually("the definition is established", established)
    crates = dynamic.DynamicClient(client.ApiClient()).resources.get(
        api_version=f"{namespace}.example.com/v1", kind="Crate"
    )
    body = {
        "apiVersion": f"{namespace}.example.com/v1",
        "kind": "Crate",
        "metadata": {"name": "c"},
        "spec": {"weight": 3, "dropped": True},
    }
    made = crates.create(body=body, namespace=namespace)
    assert made.spec.weight == 3 and made.spec.label == "none" and made.spec.dropped is None, made
    bad = dict(body, metadata={"name": "d"}, spec={"weight": 0})
    assert "spec.weight" in refused(422, lambda: crates.create(body=bad, namespace=namespace)).body
    crates.patch(
        name="c",
        namespace=namespace,
        body={"spec": {"weight": 4}},
        content_type="application/merge-patch+json",
    )
    assert crates.get(name="c", namespace=namespace).spec.weight == 4
    crates.delete(name="c", namespace=namespace)
    extensions.delete_custom_resource_definition(name)


def informers(namespace):
    """The client's own cache follows everything, through lists, watches and the leader's death."""
    api = client.CoreV1Api()
    seen = []
    shared = informer.SharedInformer(api.list_namespaced_config_map, namespace=namespace, label_selector="informed")
    for kind in (informer.ADDED, informer.MODIFIED, informer.DELETED):
        shared.add_event_handler(kind, lambda item, kind=kind: seen.append((kind, item.metadata.name)))
    shared.add_event_handler(informer.ERROR, lambda error: seen.append(("ERROR", repr(error))))
    for number in range(5):
        metadata = client.V1ObjectMeta(name=f"i-{number}", labels={"informed": "yes"})
        api.create_namespaced_config_map(namespace, client.V1ConfigMap(metadata=metadata))
    shared.start()
    eventually("the first list is there", lambda: len(shared.cache.list()) == 5)
    for number in range(5):
        api.patch_namespaced_config_map(f"i-{number}", namespace, {"data": {"n": str(number)}})
    eventually(
        "all changes are there",
        lambda: all((item.data or {}).get("n") == item.metadata.name[2:] for item in shared.cache.list()),
    )
    assert not [entry for entry in seen if entry[0] == "ERROR"], seen
    print("kill the leader", flush=True)
    input()
    api.delete_namespaced_config_map("i-0", namespace)
    # Out of the selector is out of sight.
    api.patch_namespaced_config_map("i-1", namespace, {"metadata": {"labels": {"informed": None}}})
    eventually(
        "two are gone",
        lambda: sorted(item.metadata.name for item in shared.cache.list()) == ["i-2", "i-3", "i-4"],
    )
    assert seen.count(("DELETED", "i-0")) == 1 and seen.count(("DELETED", "i-1")) == 1, seen
    # It says much about the end of its own connection.
    logging.getLogger("kubernetes").addHandler(logging.NullHandler())
    threading.Thread(target=shared.stop, daemon=True).start()


def election(namespace):
    """Two candidates and one Lease: one leads, and the other when it has gone."""
    leaders = []

    def candidate(identity, until):
        # Whoever leads holds on until it is told to fail.
        lock = LeaseLock("helm", namespace, identity)
        renew = lock.update
        lock.update = lambda *arguments: False if until.is_set() else renew(*arguments)
        settings = electionconfig.Config(
            lock,
            lease_duration=4,
            renew_deadline=3,
            retry_period=1,
            onstarted_leading=lambda: leaders.append(identity),
            onstopped_leading=lambda: None,
        )
        threading.Thread(target=leaderelection.LeaderElection(settings).run, daemon=True).start()

    first, second = threading.Event(), threading.Event()
    candidate("first", first)
    eventually("one leads", lambda: leaders == ["first"])
    candidate("second", second)
    api = client.CoordinationV1Api()
    renewed = api.read_namespaced_lease("helm", namespace).spec.renew_time
    eventually("the lease is renewed", lambda: api.read_namespaced_lease("helm", namespace).spec.renew_time > renewed)
    lease = api.read_namespaced_lease("helm", namespace).spec
    assert lease.holder_identity == "first" and lease.lease_duration_seconds == 4, lease
    assert leaders == ["first"], leaders
    first.set()
    eventually("the other takes over", lambda: leaders == ["first", "second"])
    lease = api.read_namespaced_lease("helm", namespace).spec
    assert lease.holder_identity == "second", lease


def without_threads(namespace):
    """The asynchronous client: many requests and a watch at once."""

    async def everything():
        await aio.config.load_kube_config()
        async with aio.client.ApiClient() as connection:
            api = aio.client.CoreV1Api(connection)

            async def count():
                names = set()
                async with aio.watch.Watch() as stream:
                    async for event in stream.stream(
                        api.list_namespaced_secret, namespace, timeout_seconds=DEADLINE_SECONDS
                    ):
                        names.add(event["object"].metadata.name)
                        if len(names) == 40:
                            return names

            def secret(number):
                return {"metadata": {"name": f"s-{number}"}, "stringData": {"n": str(number)}}

            watching = asyncio.create_task(count())
            await asyncio.gather(*(api.create_namespaced_secret(namespace, secret(number)) for number in range(40)))
            names = await asyncio.wait_for(watching, DEADLINE_SECONDS)
            assert names == {f"s-{number}" for number in range(40)}, names
            await api.delete_collection_namespaced_secret(namespace)

    asyncio.run(everything())


def main():
    namespace = sys.argv[1]
    config.load_kube_config()
    strict_verification()
    discovery()
    core(namespace)
    workloads(namespace)
    events(namespace)
    access(namespace)
    custom(namespace)
    informers(namespace)
    election(namespace)
    without_threads(namespace)
    print("all good", flush=True)
    # Candidates for the election cannot be stopped, and must not be inside OpenSSL when that is torn down.
    os._exit(0)


if __name__ == "__main__":
    main()
