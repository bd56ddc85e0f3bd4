import java.util.*;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.queue.*;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.KeeperException;

/** Curator's InterProcessMutex, LeaderSelector, DistributedQueue and CuratorCache, as a workload for faults.py. */
public class CuratorWorkload {
    static final int STEP_MILLIS = 100;
    static final int CACHE_TIMEOUT_MILLIS = 60_000;

    /** Makes a change of state and its event one step. */
    static final Object eventLock = new Object();
    static volatile boolean finishing;

    final int number;
    final CuratorFramework client;
    final CuratorCache cache;
    final DistributedQueue<String> queue;
    final Set<String> held = Collections.synchronizedSet(new HashSet<>());
    boolean isConnected;

    interface Task {
        void run() throws Exception;
    }

    static void emit(String event) {
        synchronized (eventLock) {
            System.out.println(event);
        }
    }

    static Thread spawn(Task task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (Exception error) {
                error.printStackTrace();
                System.exit(1);
            }
        });
        thread.start();
        return thread;
    }

    static void waitUntil(Callable<Boolean> condition) throws Exception {
        while (!condition.call()) Thread.sleep(STEP_MILLIS);
    }

    CuratorWorkload(int number, String endpoints, int sessionTimeoutMillis) throws Exception {
        this.number = number;
        client = CuratorFrameworkFactory.builder()
            .connectString(endpoints)
            .sessionTimeoutMs(sessionTimeoutMillis)
            .connectionTimeoutMs(sessionTimeoutMillis)
            .retryPolicy(new RetryForever(STEP_MILLIS))
            .ensembleTracker(false) // It would lead the client past the proxies.
            .build();
        client.getConnectionStateListenable().addListener((ignored, state) -> onState(state));
        client.start();
        client.blockUntilConnected();
        cache = CuratorCache.build(client, "/cache");
        // With a lock path, the queue removes an item only after it has been consumed.
        queue = QueueBuilder.builder(client, new Consumer(), new Serializer(), "/queue")
            .lockPath("/queue-locks")
            .putInBackground(false)
            .buildQueue();
        queue.start();
    }

    static class Consumer implements QueueConsumer<String> {
        public void consumeMessage(String item) {
            emit("took " + item);
        }

        public void stateChanged(CuratorFramework client, ConnectionState state) {}
    }

    static class Serializer implements QueueSerializer<String> {
        public byte[] serialize(String item) {
            return item.getBytes();
        }

        public String deserialize(byte[] bytes) {
            return new String(bytes);
        }
    }

    void onState(ConnectionState state) {
        synchronized (eventLock) {
            isConnected = state.isConnected();
            if (!isConnected) {
                release("lock");
                release("election");
            }
        }
    }

    void acquire(String recipe) {
        synchronized (eventLock) {
            if (isConnected) {
                held.add(recipe);
                emit("acquired " + recipe + " " + number);
            }
        }
    }

    void release(String recipe) {
        synchronized (eventLock) {
            if (held.remove(recipe)) emit("released " + recipe + " " + number);
        }
    }

    void contendForLock() throws Exception {
        InterProcessMutex lock = new InterProcessMutex(client, "/lock");
        while (!finishing) {
            try {
                lock.acquire();
            } catch (KeeperException.NoNodeException sessionExpiredRepeatedly) {
                continue;
            }
            acquire("lock");
            Thread.sleep(STEP_MILLIS);
            // An isolated holder blocks here, and still relies on the lock.
            client.setData().forPath("/lock");
            release("lock");
            lock.release();
        }
    }

    void standForElection() throws Exception {
        LeaderSelector selector = new LeaderSelector(client, "/election", new LeaderSelectorListenerAdapter() {
            public void takeLeadership(CuratorFramework ignored) throws Exception {
                acquire("election");
                try {
                    waitUntil(() -> finishing || !held.contains("election"));
                } finally {
                    release("election");
                }
            }
        });
        selector.autoRequeue();
        selector.start();
        waitUntil(() -> finishing && !held.contains("election"));
        selector.close();
    }

    void produce() throws Exception {
        for (int count = 0; !finishing; count++) {
            String item = number + "-" + count;
            emit("put " + item);
            queue.put(item);
            emit("acked " + item);
            Thread.sleep(4 * STEP_MILLIS);
        }
    }

    /** Changes each node at most twice, so no later event hides a missed one. */
    void writeTree(Map<String, String> expected) throws Exception {
        for (int step = 0; !finishing; step++) {
            client.create().idempotent().forPath("/cache/" + step, "created".getBytes());
            expected.put("/cache/" + step, "created");
            String earlier = "/cache/" + (step - 10);
            if (expected.containsKey(earlier) && step % 3 == 0) {
                client.setData().forPath(earlier, "changed".getBytes());
                expected.put(earlier, "changed");
            } else if (expected.containsKey(earlier) && step % 3 == 1) {
                client.delete().quietly().forPath(earlier);
                expected.remove(earlier);
            }
            emit("wrote");
            Thread.sleep(2 * STEP_MILLIS);
        }
    }

    Map<String, String> cachedTree() {
        return cache.stream()
            .filter(node -> !node.getPath().equals("/cache"))
            .collect(Collectors.toMap(node -> node.getPath(), node -> new String(node.getData())));
    }

    static String format(Map<String, String> tree) {
        return tree.entrySet().stream().map(Object::toString).collect(Collectors.joining(" "));
    }

    static void reportCaches(List<CuratorWorkload> participants, Map<String, String> expected) throws Exception {
        emit("expected " + format(expected));
        long deadline = System.currentTimeMillis() + CACHE_TIMEOUT_MILLIS;
        for (CuratorWorkload participant : participants) {
            waitUntil(() -> participant.cachedTree().equals(expected) || System.currentTimeMillis() > deadline);
            emit("cached " + participant.number + " " + format(participant.cachedTree()));
        }
    }

    public static void main(String[] args) throws Exception {
        int sessionTimeoutMillis = 1000 * Integer.parseInt(args[0]);
        List<CuratorWorkload> participants = new ArrayList<>();
        for (int i = 1; i < args.length; i++) {
            participants.add(new CuratorWorkload(i - 1, args[i], sessionTimeoutMillis));
        }
        participants.get(0).client.create().forPath("/cache");
        Map<String, String> expected = new HashMap<>();
        List<Thread> threads = new ArrayList<>();
        threads.add(spawn(() -> participants.get(0).writeTree(expected)));
        for (CuratorWorkload participant : participants) {
            participant.cache.start();
            threads.add(spawn(participant::contendForLock));
            threads.add(spawn(participant::standForElection));
            threads.add(spawn(participant::produce));
        }

        System.in.readAllBytes();
        finishing = true;
        for (Thread thread : threads) thread.join();
        reportCaches(participants, expected);
        // Closing the sessions frees items whose consumer missed the reply to its lock.
        for (CuratorWorkload participant : participants) {
            participant.cache.close();
            participant.queue.close();
            participant.client.close();
        }
        CuratorWorkload last = new CuratorWorkload(participants.size(), args[1], sessionTimeoutMillis);
        waitUntil(() -> last.client.getChildren().forPath("/queue").isEmpty());
        emit("done");
    }
}
