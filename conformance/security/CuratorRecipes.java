import static java.util.concurrent.TimeUnit.*;

import java.util.concurrent.CountDownLatch;
import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.*;
import org.apache.curator.framework.recipes.nodes.PersistentNode;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.CreateMode;

/** Runs recipes below a key, with full paths and in a namespace: {@code CuratorRecipes ENDPOINTS KEY}. */
public class CuratorRecipes {
    static final int WAIT_SECONDS = 20;

    static void check(String recipe, boolean works) {
        if (!works) throw new AssertionError(recipe + " has failed");
    }

    static void runRecipes(String endpoints, String namespace, String top) throws Exception {
        var retries = new RetryNTimes(3, 500);
        var builder = CuratorFrameworkFactory.builder().connectString(endpoints).namespace(namespace);
        try (CuratorFramework client = builder.retryPolicy(retries).defaultData(new byte[0]).build()) {
            client.start();

            var held = new InterProcessMutex(client, top + "/locks/mutex");
            var wanted = new InterProcessMutex(client, top + "/locks/mutex");
            check("InterProcessMutex", held.acquire(WAIT_SECONDS, SECONDS) && !wanted.acquire(100, MILLISECONDS));
            held.release();
            check("InterProcessMutex", wanted.acquire(WAIT_SECONDS, SECONDS));

            var semaphore = new InterProcessSemaphoreV2(client, top + "/locks/semaphore", 1);
            check("InterProcessSemaphoreV2", semaphore.acquire(WAIT_SECONDS, SECONDS) != null);

            var counter = new DistributedAtomicLong(client, top + "/counters/one", retries);
            check("DistributedAtomicLong", counter.increment().postValue() == 1);

            try (var latch = new LeaderLatch(client, top + "/election")) {
                latch.start();
                check("LeaderLatch", latch.await(WAIT_SECONDS, SECONDS));
            }

            String member = top + "/members/one";
            try (var cache = CuratorCache.build(client, top + "/members");
                 var node = new PersistentNode(client, CreateMode.EPHEMERAL, false, member, new byte[0])) {
                var reported = new CountDownLatch(1);
                cache.listenable().addListener((type, old, now) -> {
                    if (now != null && now.getPath().equals(member)) reported.countDown();
                });
                cache.start();
                node.start();
                check("PersistentNode", node.waitForInitialCreate(WAIT_SECONDS, SECONDS));
                check("CuratorCache", reported.await(WAIT_SECONDS, SECONDS));
            }
        }
    }

    public static void main(String[] args) throws Exception {
        runRecipes(args[0], null, args[1] + "/paths");
        runRecipes(args[0], args[1].substring(1) + "/namespace", "");
    }
}
