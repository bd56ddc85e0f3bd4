import static java.util.concurrent.TimeUnit.SECONDS;

import java.net.*;
import java.util.*;
import java.util.concurrent.*;
import org.apache.curator.RetryPolicy;
import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.ZooKeeper;

/**
 * Runs a recipe with one fault, and prints the result: ENDPOINTS CONTROL_URL RULE RECIPE. Its waits have no limit,
 * because the caller has one.
 */
public class CuratorFaults {
    static final int LONG_SESSION_MILLIS = 40_000, SHORT_SESSION_MILLIS = 6_000;
    static final RetryPolicy RETRY = new RetryForever(100);
    static final String PATH = "/" + UUID.randomUUID();
    static String endpoints, controlUrl, rule;

    static CuratorFramework connect(int sessionMillis) throws Exception {
        return connect(sessionMillis, RETRY);
    }

    static CuratorFramework connect(int sessionMillis, RetryPolicy retry) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.builder().connectString(endpoints).retryPolicy(retry)
            .sessionTimeoutMs(sessionMillis).connectionTimeoutMs(sessionMillis).build();
        client.start();
        client.blockUntilConnected();
        return client;
    }

    static void injectFault() throws Exception {
        URLConnection post = URI.create(controlUrl).toURL().openConnection();
        post.setDoOutput(true);
        post.getOutputStream().write(rule.getBytes());
        post.getInputStream().close();
    }

    static void waitUntil(Callable<Boolean> condition) throws Exception {
        while (!condition.call()) Thread.sleep(20);
    }

    static List<String> children(CuratorFramework client) throws Exception {
        return client.getChildren().forPath(PATH);
    }

    static String counter() throws Exception {
        DistributedAtomicLong counter = new DistributedAtomicLong(connect(LONG_SESSION_MILLIS), PATH, RETRY);
        counter.initialize(0L);
        injectFault();
        counter.increment();
        return "value: " + counter.get().postValue();
    }

    /** Returns once the watchers have seen the new connection: their thread runs callbacks and events in order. */
    static void awaitReconnection(ZooKeeper zooKeeper) {
        while (true) {
            CompletableFuture<Integer> code = new CompletableFuture<>();
            zooKeeper.exists("/", false, (rc, path, context, stat) -> code.complete(rc), null);
            if (code.join() == Code.OK.intValue()) return;
        }
    }

    static String barrier() throws Exception {
        // If the retry is answered before the barrier's watcher sees the new connection, `enter` throws ConnectionLoss.
        Thread main = Thread.currentThread();
        CompletableFuture<ZooKeeper> zooKeeper = new CompletableFuture<>();
        CuratorFramework client = connect(LONG_SESSION_MILLIS, (count, elapsedMillis, sleeper) -> {
            if (Thread.currentThread() == main) awaitReconnection(zooKeeper.join());
            return true;
        });
        zooKeeper.complete(client.getZookeeperClient().getZooKeeper());
        boolean withoutFault = new DistributedDoubleBarrier(client, PATH + "/first", 3).enter(1, SECONDS);
        injectFault();
        boolean withFault = new DistributedDoubleBarrier(client, PATH + "/second", 3).enter(60, SECONDS);
        return "passed without the fault: " + withoutFault + ", with it: " + withFault;
    }

    static String mutex() throws Exception {
        // After a lost reply, another server might not show the contender its own node yet.
        endpoints = endpoints.split(",")[0];
        CuratorFramework client = connect(LONG_SESSION_MILLIS);
        client.create().forPath(PATH);
        InterProcessMutex holder = new InterProcessMutex(connect(LONG_SESSION_MILLIS), PATH);
        InterProcessMutex contender = new InterProcessMutex(client, PATH);
        holder.acquire();
        injectFault();
        // An attempt that times out creates, lists and deletes.
        boolean whileHeld = contender.acquire(0, SECONDS);
        holder.release();
        boolean afterwards = contender.acquire(60, SECONDS);
        if (afterwards) contender.release();
        return "acquired while held: %b, afterwards: %b, nodes left: %d"
            .formatted(whileHeld, afterwards, children(client).size());
    }

    static long countLeaders(List<LeaderLatch> latches) {
        return latches.stream().filter(LeaderLatch::hasLeadership).count();
    }

    static String latch() throws Exception {
        CuratorFramework observer = connect(LONG_SESSION_MILLIS);
        observer.create().forPath(PATH);
        List<LeaderLatch> latches = List.of(
            new LeaderLatch(connect(SHORT_SESSION_MILLIS), PATH), new LeaderLatch(connect(SHORT_SESSION_MILLIS), PATH));
        for (LeaderLatch latch : latches) latch.start();
        waitUntil(() -> children(observer).size() == 2 && countLeaders(latches) == 1);
        List<String> oldNodes = children(observer);
        injectFault();
        while (true) {
            List<String> nodes = children(observer);
            long leaders = countLeaders(latches);
            boolean hasRecovered = leaders == 1 && nodes.size() == 2 && Collections.disjoint(nodes, oldNodes);
            if (hasRecovered || leaders == 2) return "leaders: " + leaders;
            Thread.sleep(20);
        }
    }

    public static void main(String[] arguments) throws Exception {
        endpoints = arguments[0];
        controlUrl = arguments[1];
        rule = arguments[2];
        System.out.println(switch (arguments[3]) {
            case "counter" -> counter();
            case "barrier" -> barrier();
            case "mutex" -> mutex();
            case "latch" -> latch();
            default -> throw new IllegalArgumentException(arguments[3]);
        });
    }
}
