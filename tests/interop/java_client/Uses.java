// What applications do with the library consul-client. Arguments: URL, certificate authority, token. Prints a line for each use.

import com.orbitz.consul.Consul;
import com.orbitz.consul.ConsulException;
import com.orbitz.consul.cache.ConsulCache;
import com.orbitz.consul.cache.KVCache;
import com.orbitz.consul.cache.ServiceHealthCache;
import com.orbitz.consul.model.agent.ImmutableRegistration;
import com.orbitz.consul.model.agent.Registration;
import com.orbitz.consul.model.kv.ImmutableOperation;
import com.orbitz.consul.model.session.ImmutableSession;
import java.io.FileInputStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

public class Uses {
  public static void main(String[] arguments) throws Exception {
    var consul = builder(arguments[0], arguments[1]).withTokenAuth(arguments[2]).build();
    var agent = consul.agentClient();
    var keys = consul.keyValueClient();
    var sessions = consul.sessionClient();
    check("reads the agent and its members over TLS",
        agent.getAgent().getConfig().getNodeName().equals("n1") && agent.getMembers().size() == 1);
    var anonymous = builder(arguments[0], arguments[1]).withPing(false).build();
    check("is refused without a token", status(() -> anonymous.keyValueClient().putValue("a", "b")) == 403);

    var instances = ServiceHealthCache.newCache(consul.healthClient(), "shop");
    start(instances);
    agent.register(ImmutableRegistration.builder().id("shop-1").name("shop").port(8080).addTags("v1")
        .check(Registration.RegCheck.ttl(600)).build());
    agent.pass("shop-1");
    until("registers with a TTL check, and watches the instance pass", () -> instances.getMap().size() == 1);
    check("finds it in the catalog", consul.catalogClient().getService("shop").getResponse().get(0).getServicePort() == 8080);
    agent.fail("shop-1");
    until("watches it fail", () -> instances.getMap().isEmpty());

    var first = sessions.createSession(ImmutableSession.builder().ttl("600s").build()).getId();
    var second = sessions.createSession(ImmutableSession.builder().ttl("600s").build()).getId();
    check("holds a lock against another session", keys.acquireLock("lock", first) && !keys.acquireLock("lock", second));
    check("hands it over", keys.releaseLock("lock", first) && keys.acquireLock("lock", second));
    sessions.destroySession(first);
    check("renews and destroys sessions", sessions.renewSession(second).isPresent() && sessions.listSessions().size() == 1);

    var set = ImmutableOperation.builder().verb("set").key("config/greeting").value("before").build();
    var missing = ImmutableOperation.builder().verb("get").key("missing").build();
    check("has a transaction rolled back",
        status(() -> keys.performTransaction(set, missing)) == 409 && keys.getValue("config/greeting").isEmpty());
    var settings = KVCache.newCache(keys, "config");
    start(settings);
    keys.performTransaction(set);
    until("watches a setting that a transaction writes", () -> has(settings, "before"));

    System.out.println("waiting");
    until("watches it after the node was killed and started again", () -> has(settings, "after"));
    check("keeps its lock and its registration", keys.getSession("lock").orElseThrow().equals(second) && agent.isRegistered("shop-1"));
    agent.deregister("shop-1");
    check("deregisters", !agent.isRegistered("shop-1"));
    System.out.println("done");
    System.exit(0);
  }

  static Consul.Builder builder(String url, String authority) throws Exception {
    var store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null);
    try (var file = new FileInputStream(authority)) {
      store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(file));
    }
    var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(store);
    var tls = SSLContext.getInstance("TLS");
    tls.init(null, trust.getTrustManagers(), null);
    return Consul.builder().withUrl(url).withReadTimeoutMillis(60_000).withSslContext(tls)
        .withTrustManager((X509TrustManager) trust.getTrustManagers()[0]);
  }

  // A cache has no map until its first response.
  static void start(ConsulCache<?, ?> cache) throws InterruptedException {
    cache.start();
    if (!cache.awaitInitialized(2, TimeUnit.MINUTES)) throw new AssertionError("a cache got no response");
  }

  static boolean has(KVCache settings, String text) {
    return settings.getMap().values().stream().anyMatch(value -> value.getValueAsString().orElse("").equals(text));
  }

  static int status(Runnable request) {
    try {
      request.run();
      return 200;
    } catch (ConsulException refused) {
      return refused.getCode();
    }
  }

  static void check(String use, boolean works) {
    if (!works) throw new AssertionError(use);
    System.out.println(use);
  }

  // The test that reads the lines has the time limit.
  static void until(String use, BooleanSupplier state) throws InterruptedException {
    while (!state.getAsBoolean()) Thread.sleep(20);
    System.out.println(use);
  }
}
