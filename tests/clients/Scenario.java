import io.fabric8.kubernetes.api.model.ConfigMap;
import io.fabric8.kubernetes.api.model.ConfigMapBuilder;
import io.fabric8.kubernetes.api.model.apps.DeploymentBuilder;
import io.fabric8.kubernetes.client.KubernetesClient;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import io.fabric8.kubernetes.client.KubernetesClientException;
import io.fabric8.kubernetes.client.Watcher;
import io.fabric8.kubernetes.client.WatcherException;
import java.util.Map;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/**
 * The Java client fabric8 at its default settings against a cluster.
 *
 * <pre>KUBECONFIG=... java -cp JARS tests/clients/Scenario.java NAMESPACE</pre>
 *
 * The namespace exists. Prints "kill the leader", waits for a line of input, and ends with "all good".
 */
public class Scenario {
  static final long DEADLINE_SECONDS = 120;

  public static void main(String[] arguments) throws Exception {
    try (var client = new KubernetesClientBuilder().build()) {
      run(client, arguments[0]);
    }
    System.out.println("all good");
  }

  static void run(KubernetesClient client, String namespace) throws Exception {
    var labels = Map.of("app", "web");
    var deployments = client.apps().deployments().inNamespace(namespace);
    deployments.resource(new DeploymentBuilder()
        .withNewMetadata().withName("web").endMetadata()
        .withNewSpec().withNewSelector().withMatchLabels(labels).endSelector()
        .withNewTemplate().withNewMetadata().withLabels(labels).endMetadata()
        .withNewSpec().addNewContainer().withName("web").withImage("barque-test/none:1").endContainer().endSpec()
        .endTemplate().endSpec().build()).serverSideApply();
    deployments.withName("web").waitUntilReady(DEADLINE_SECONDS, TimeUnit.SECONDS);
    var scaled = client.pods().inNamespace(namespace).informOnCondition(pods -> pods.size() == 2);

    var maps = client.configMaps().inNamespace(namespace);
    var seen = new LinkedBlockingQueue<String>();
    var watch = maps.withName("log").watch(new Watcher<ConfigMap>() {
      @Override
      public void eventReceived(Action action, ConfigMap map) {
        seen.add(action + " " + map.getData().get("phase"));
      }

      @Override
      public void onClose(WatcherException cause) {
        seen.add(cause.toString());
      }
    });
    var created = maps.resource(new ConfigMapBuilder()
        .withNewMetadata().withName("log").endMetadata().addToData("phase", "before").build()).create();
    expect("ADDED before", seen.poll(DEADLINE_SECONDS, TimeUnit.SECONDS));

    System.out.println("kill the leader");
    System.in.read();

    maps.withName("log").edit(map -> new ConfigMapBuilder(map).addToData("phase", "after").build());
    try {
      maps.resource(created).update();
      throw new AssertionError("a stale update was accepted");
    } catch (KubernetesClientException error) {
      expect("Conflict", error.getStatus().getReason());
    }
    maps.withName("log").delete();
    expect("MODIFIED after", seen.poll(DEADLINE_SECONDS, TimeUnit.SECONDS));
    expect("DELETED after", seen.poll(DEADLINE_SECONDS, TimeUnit.SECONDS));
    watch.close();

    deployments.withName("web").scale(2);
    scaled.get(DEADLINE_SECONDS, TimeUnit.SECONDS);
    client.events().v1().events().inNamespace(namespace)
        .informOnCondition(events -> events.stream().anyMatch(event -> event.getRegarding().getName().equals("web")))
        .get(DEADLINE_SECONDS, TimeUnit.SECONDS);
  }

  static void expect(String expected, String seen) {
    if (!expected.equals(seen)) {
      throw new AssertionError("expected " + expected + ", but saw " + seen);
    }
  }
}
