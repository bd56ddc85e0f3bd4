import static java.util.concurrent.TimeUnit.*;

import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;
import org.apache.curator.framework.recipes.cache.*;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.*;
import org.apache.curator.framework.recipes.nodes.*;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.*;
import org.apache.zookeeper.data.Stat;

/** Prints one line "key: value" for each result. Its waits have no limit: the script that reads the lines has one. */
public class CuratorScenario {
    interface Task { void run(CuratorFramework client) throws Exception; }

    static final List<CuratorFramework> clients = new ArrayList<>();
    static final ExecutorService threads = Executors.newCachedThreadPool();
    static String endpoints;
    static CuratorFramework a, b;

    static void report(String key, Object... values) {
        System.out.println(key + ": " + String.join(" ", Arrays.stream(values).map(String::valueOf).toList()));
    }

    static void waitUntil(Callable<Boolean> condition) throws Exception {
        while (!condition.call()) Thread.sleep(50);
    }

    static void onAllClients(Task task) throws Exception {
        List<Future<?>> running = new ArrayList<>();
        for (CuratorFramework client : clients) running.add(threads.submit(() -> { task.run(client); return null; }));
        for (Future<?> one : running) one.get();
    }

    static String read(CuratorFramework client, String path) throws Exception {
        CountDownLatch synced = new CountDownLatch(1);
        client.sync().inBackground((c, event) -> synced.countDown()).forPath(path);
        synced.await();
        return new String(client.getData().forPath(path));
    }

    static long session(CuratorFramework client) throws Exception {
        return client.getZookeeperClient().getZooKeeper().getSessionId();
    }

    /** Ends a client's session behind its back: take the session over, then close it. */
    static void expire(CuratorFramework client) throws Exception {
        ZooKeeper own = client.getZookeeperClient().getZooKeeper();
        while (own.getState().isAlive()) {
            try (ZooKeeper thief = new ZooKeeper(endpoints, 15000, event -> {}, own.getSessionId(), own.getSessionPasswd())) {
                waitUntil(() -> thief.getState().isConnected() || !thief.getState().isAlive());
            }
            Thread.sleep(1000);
        }
    }

    /** Each client adds one to a node under a lock, again and again. No update may be lost. */
    static void mutex(String name, Callable<Boolean> enough) throws Exception {
        a.create().forPath("/" + name, "0".getBytes());
        AtomicInteger inside = new AtomicInteger(), overlaps = new AtomicInteger(), added = new AtomicInteger();
        onAllClients(client -> {
            InterProcessMutex lock = new InterProcessMutex(client, "/locks/" + name);
            for (int i = 0; i < 25 || !enough.call(); i++) {
                lock.acquire();
                if (inside.incrementAndGet() > 1) overlaps.incrementAndGet();
                int next = Integer.parseInt(new String(client.getData().forPath("/" + name))) + 1;
                client.setData().forPath("/" + name, String.valueOf(next).getBytes());
                if (added.incrementAndGet() == 10) report(name + " begun", true);
                inside.decrementAndGet();
                lock.release();
            }
        });
        report(name, overlaps + " overlaps,", added.get() - Integer.parseInt(read(a, "/" + name)) + " lost");
    }

    static void sharedLocks() throws Exception {
        var mine = new InterProcessReadWriteLock(a, "/locks/rw");
        var yours = new InterProcessReadWriteLock(b, "/locks/rw");
        mine.readLock().acquire();
        boolean secondReader = yours.readLock().acquire(30, SECONDS);
        yours.readLock().release();
        boolean earlyWriter = yours.writeLock().acquire(500, MILLISECONDS);
        mine.readLock().release();
        report("read-write", secondReader, earlyWriter, yours.writeLock().acquire(30, SECONDS));

        Collection<Lease> both = new InterProcessSemaphoreV2(a, "/leases", 2).acquire(2);
        var other = new InterProcessSemaphoreV2(b, "/leases", 2);
        boolean third = other.acquire(500, MILLISECONDS) != null;
        both.iterator().next().close();
        report("semaphore", third, other.acquire(30, SECONDS) != null);
    }

    static void counterAndBarrier() throws Exception {
        onAllClients(client -> {
            var counter = new DistributedAtomicLong(client, "/counter", new RetryNTimes(1000, 5));
            for (int i = 0; i < 25; i++) counter.increment();
        });
        report("counter", new DistributedAtomicLong(a, "/counter", new RetryNTimes(10, 5)).increment().preValue());

        AtomicInteger arrived = new AtomicInteger(), early = new AtomicInteger();
        onAllClients(client -> {
            var barrier = new DistributedDoubleBarrier(client, "/barrier", clients.size());
            Thread.sleep(200L * clients.indexOf(client));
            arrived.incrementAndGet();
            barrier.enter();
            if (arrived.get() < clients.size()) early.incrementAndGet();
            barrier.leave();
        });
        report("barrier", early + " early");
    }

    static void transactions() throws Exception {
        var op = a.transactionOp();
        var results = a.transaction().forOperations(
            op.create().forPath("/t", "one".getBytes()),
            op.create().withMode(CreateMode.PERSISTENT_SEQUENTIAL).forPath("/t/s-"),
            op.setData().withVersion(0).forPath("/t", "two".getBytes()),
            op.check().withVersion(1).forPath("/t"));
        report("commit", results.get(1).getResultPath(), results.get(2).getResultStat().getVersion(), read(b, "/t"));
        try {
            a.transaction().forOperations(op.delete().forPath("/t/s-0000000000"), op.setData().withVersion(0).forPath("/t"));
            report("rollback", "none");
        } catch (KeeperException e) {
            report("rollback", e.code(), a.getChildren().forPath("/t"), read(b, "/t"));
        }
    }

    static void election() throws Exception {
        List<LeaderLatch> latches = new ArrayList<>();
        for (CuratorFramework client : clients.subList(0, 3)) {
            LeaderLatch latch = new LeaderLatch(client, "/election", "p" + latches.size());
            latches.add(latch);
            latch.start();
            waitUntil(() -> latch.getOurPath() != null);
        }
        Callable<List<String>> leaders = () -> latches.stream().filter(LeaderLatch::hasLeadership).map(LeaderLatch::getId).toList();
        latches.get(0).await();
        report("leader at first", leaders.call());
        latches.get(0).close();
        latches.get(1).await();
        report("leader after close", leaders.call());
        expire(b);
        latches.get(2).await();
        waitUntil(() -> !latches.get(1).hasLeadership() && latches.get(2).getParticipants().size() == 2);
        report("leader after expiry", leaders.call());
        latches.get(1).close();
        latches.get(2).close();
    }

    static void lastingNodes() throws Exception {
        PersistentNode node = new PersistentNode(b, CreateMode.EPHEMERAL, false, "/lasting/node", "here".getBytes());
        node.start();
        node.waitForInitialCreate(1, HOURS);
        long first = session(b);
        expire(b);
        waitUntil(() -> {
            Stat stat = a.checkExists().forPath("/lasting/node");
            return stat != null && stat.getEphemeralOwner() != first && stat.getEphemeralOwner() == session(b);
        });
        report("persistent node", read(a, "/lasting/node"));

        PersistentTtlNode timed = new PersistentTtlNode(a, "/lasting/timed", 4000, "here".getBytes());
        timed.start();
        waitUntil(() -> a.checkExists().forPath("/lasting/timed/" + PersistentTtlNode.DEFAULT_CHILD_NODE_NAME) != null);
        report("ttl node", read(b, "/lasting/timed"));
        timed.close();
    }

    static void change(String key, BlockingQueue<String> events, Callable<?> change) throws Exception {
        change.call();
        report(key, events.take());
    }

    public static void main(String[] args) {
        try {
            endpoints = args[0];
            for (int i = 0; i < 4; i++) {
                clients.add(CuratorFrameworkFactory.builder().connectString(endpoints).namespace(args[1].substring(1))
                    .sessionTimeoutMs(15000).retryPolicy(new RetryNTimes(60, 500)).defaultData(new byte[0])
                    .build());
                clients.get(i).start();
            }
            a = clients.get(0);
            b = clients.get(1);
            mutex("mutex", () -> true);
            sharedLocks();
            counterAndBarrier();
            transactions();
            election();
            lastingNodes();

            a.create().creatingParentsIfNeeded().forPath("/tree/deep", "0".getBytes());
            BlockingQueue<String> events = new LinkedBlockingQueue<>();
            CountDownLatch loaded = new CountDownLatch(1);
            CuratorCache cache = CuratorCache.build(clients.get(3), "/tree");
            cache.listenable().addListener(CuratorCacheListener.builder().forInitialized(loaded::countDown).build());
            cache.listenable().addListener(CuratorCacheListener.builder().forAll((type, old, now) ->
                events.add(type + " " + (now == null ? old.getPath() : now.getPath() + " " + new String(now.getData())))
            ).afterInitialized().build());
            read(clients.get(3), "/tree/deep");
            cache.start();
            loaded.await();
            report("cache loaded", cache.size());
            change("cache create", events, () -> a.create().forPath("/tree/deep/x", "1".getBytes()));
            change("cache set", events, () -> a.setData().forPath("/tree/deep/x", "2".getBytes()));

            mutex("long mutex", () -> Files.exists(Path.of("continue")));
            change("cache delete", events, () -> a.delete().forPath("/tree/deep/x"));
            cache.close();
            clients.forEach(CuratorFramework::close);
            report("closed", true);
            Thread.sleep(Long.MAX_VALUE);
        } catch (Exception e) {
            e.printStackTrace();
            System.exit(1);
        }
    }
}
