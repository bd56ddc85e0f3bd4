import java.io.BufferedReader;
import java.io.BufferedWriter;
import java.io.FileWriter;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.io.Writer;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.HostProvider;
import org.apache.zookeeper.data.Stat;

/**
 * Records a history with ZooKeeper's client: `Workload HISTORY sync|no-sync ENDPOINT...`.
 *
 * <p>It reads commands, and stops when its input ends. `count` prints the counters, and `hurry` lifts the rate limit
 * for a moment. `finish ENDPOINT...` stops the clients, reads every key at these servers, and prints the counters.
 */
public class Workload {
    static final int ACTIVE_KEYS = 4;
    // Keys change by operations and not by time, so that the same keys are in use before and after an outage.
    static final int OPERATIONS_PER_KEY = 1000;
    // All clients begin at the same ticks, so that their operations overlap despite the rate limit.
    static final int TICK_MILLIS = 100;
    static final int OPERATIONS_PER_TICK = 4;
    static final long HURRY_NANOS = 150_000_000;
    static final int PINNED_SESSION_MILLIS = 30_000;
    static final int ROAMING_SESSION_MILLIS = 2_000;
    static final int ROAMING_CLIENTS = 4;
    static final int SLOW_READERS = 3;
    static final int SLOW_READER_MAX_PAUSE_MILLIS = 2_000;
    // The search grows exponentially with overlapping reads, so most syncs of a pipeline have no read.
    static final int PIPELINED_READERS = 3;
    static final int MAX_EXTRA_SYNCS = 16;
    static final int MAX_SYNC_GAP_NANOS = 500_000;
    static final int READS_PER_MOVE = 100;
    static final int ANY_VERSION = -1;

    static final AtomicLong lastValue = new AtomicLong();
    static final Map<String, Long> counters = new ConcurrentHashMap<>();
    // The version that any client has last seen of each key that exists.
    static final Map<Integer, Integer> versions = new ConcurrentHashMap<>();
    static final List<Thread> threads = new ArrayList<>();
    static volatile long hurryUntil = System.nanoTime();
    static volatile boolean isStopping;
    static Writer history;
    static boolean usesSync;

    interface Action {
        void run() throws InterruptedException, IOException;
    }

    static int random(int bound) {
        return ThreadLocalRandom.current().nextInt(bound);
    }

    static void count(String counter) {
        counters.merge(counter, 1L, Long::sum);
    }

    static int newestKey() {
        return (int) (counters.getOrDefault("operations", 0L) / OPERATIONS_PER_KEY) + ACTIVE_KEYS - 1;
    }

    static int activeKey() {
        return newestKey() - random(ACTIVE_KEYS);
    }

    /** Reads also return to old keys, whose last writes must have survived all faults since. */
    static int keyToRead() {
        return random(20) == 0 ? random(newestKey() + 1) : activeKey();
    }

    static void record(int key, String client, long began, long ended, String request, String reply) {
        try {
            history.write(key + " " + client + " " + began + " " + ended + " " + request + " -> " + reply + "\n");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        if (reply.equals("unknown")) {
            count("unknown");
        } else {
            count("operations");
            count(client);
        }
    }

    /** Any other error than a lost connection or session is a finding. */
    static void expectLoss(Code code) {
        if (code != Code.CONNECTIONLOSS && code != Code.SESSIONEXPIRED && code != Code.SESSIONMOVED) {
            throw new IllegalStateException("unexpected error " + code);
        }
    }

    /** Chooses a random server, without the default provider's pause of a second after each round. */
    static class Servers implements HostProvider {
        final List<String> endpoints;
        volatile String current;

        Servers(List<String> endpoints) {
            this.endpoints = endpoints;
        }

        public int size() {
            return endpoints.size();
        }

        public InetSocketAddress next(long spinDelay) {
            current = endpoints.get(random(size()));
            String[] hostAndPort = current.split(":");
            return new InetSocketAddress(hostAndPort[0], Integer.parseInt(hostAndPort[1]));
        }

        public void onConnected() {}

        /** The result makes the client leave its server. */
        public boolean updateServerList(Collection<InetSocketAddress> addresses, InetSocketAddress currentHost) {
            return true;
        }
    }

    /** A session, which is replaced when it has expired. */
    static class Client {
        final Servers servers;
        final int sessionMillis;
        final AtomicLong extraSyncsInFlight = new AtomicLong();
        ZooKeeper session;

        Client(List<String> endpoints, int sessionMillis) {
            this.servers = new Servers(endpoints);
            this.sessionMillis = sessionMillis;
        }

        /** Requests without a connection would only add unknown outcomes, which slow down the search. */
        synchronized ZooKeeper connected() throws InterruptedException, IOException {
            while (session == null || !session.getState().isConnected()) {
                if (session == null || !session.getState().isAlive()) {
                    String hosts = String.join(",", servers.endpoints);
                    session = new ZooKeeper(hosts, sessionMillis, event -> {}, false, servers);
                    count("sessions");
                }
                Thread.sleep(50);
            }
            return session;
        }

        void write(String name) throws InterruptedException, IOException {
            ZooKeeper zooKeeper = connected();
            int key = activeKey();
            long value = lastValue.incrementAndGet();
            byte[] data = encode(value).getBytes(StandardCharsets.UTF_8);
            Integer known = versions.get(key);
            int condition = known != null && random(2) == 0 ? known : ANY_VERSION;
            String request = (known == null ? "create " : "set ") + value;
            if (condition != ANY_VERSION) {
                request += " if " + condition;
            }
            String reply = "unknown";
            long began = System.nanoTime();
            try {
                Stat stat = new Stat();
                if (known == null) {
                    zooKeeper.create("/" + key, data, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT, stat);
                } else {
                    stat = zooKeeper.setData("/" + key, data, condition);
                }
                reply = "version " + stat.getVersion();
                versions.put(key, stat.getVersion());
                count("writes");
            } catch (KeeperException.NodeExistsException error) {
                reply = error.code().name();
                versions.putIfAbsent(key, 0);
            } catch (KeeperException.BadVersionException | KeeperException.NoNodeException error) {
                reply = error.code().name();
            } catch (KeeperException error) {
                expectLoss(error.code());
            } finally {
                // A write that is interrupted by the end of the run may take effect too.
                record(key, name, began, System.nanoTime(), request, reply);
            }
        }

        /** Returns false if the read has failed. Such a read has no effect, so the history omits it. */
        boolean read(String name, int key) throws InterruptedException, IOException {
            ZooKeeper zooKeeper = connected();
            BlockingQueue<Code> syncResult = new ArrayBlockingQueue<>(1);
            long began = System.nanoTime();
            if (usesSync) {
                zooKeeper.sync("/" + key, (code, path, context) -> syncResult.add(Code.get(code)), null);
            } else {
                syncResult.add(Code.OK);
            }
            boolean isPipelined = random(2) == 0;
            String reply = isPipelined ? get(zooKeeper, key) : null;
            long ended = System.nanoTime();
            // After a failed sync, a pipelined get can succeed at the next server, where it is only a local read.
            Code code = syncResult.take();
            if (code != Code.OK) {
                expectLoss(code);
                return false;
            }
            if (reply == null) {
                reply = getAfterSync(zooKeeper, key);
                ended = System.nanoTime();
            }
            if (reply != null) {
                record(key, name, began, ended, "get", reply);
                count("reads");
            }
            return reply != null;
        }

        /** A session never sees an older state at its next server, so its sync stays valid until it expires. */
        String getAfterSync(ZooKeeper zooKeeper, int key) throws InterruptedException, IOException {
            String firstServer = servers.current;
            if (servers.size() > 1 && random(READS_PER_MOVE) == 0) {
                zooKeeper.updateServerList(String.join(",", servers.endpoints));
            }
            String reply = get(zooKeeper, key);
            while (reply == null && connected() == zooKeeper) {
                reply = get(zooKeeper, key);
            }
            if (reply != null && !servers.current.equals(firstServer)) {
                count("moved");
            }
            return reply;
        }

        /** Some values repeat their number so often that the servers compress them. */
        static String encode(long value) {
            return (value + " ").repeat(value % 20 == 0 ? 5_000 : 1);
        }

        /** A damaged text gives a value that nobody has written, which the checker reports. */
        static long decode(String text) {
            long value = Long.parseLong(text.substring(0, text.indexOf(' ')));
            return text.equals(encode(value)) ? value : Long.MAX_VALUE;
        }

        /** Returns null if the connection or the session is lost. */
        static String get(ZooKeeper zooKeeper, int key) throws InterruptedException {
            try {
                Stat stat = new Stat();
                byte[] data = zooKeeper.getData("/" + key, false, stat);
                return "value " + decode(new String(data, StandardCharsets.UTF_8)) + " version " + stat.getVersion();
            } catch (KeeperException.NoNodeException error) {
                return error.code().name();
            } catch (KeeperException error) {
                expectLoss(error.code());
                return null;
            }
        }

        /** The read's own sync arrives while earlier ones are being confirmed, and must not share their result. */
        void readBehindSyncs(String name) throws InterruptedException, IOException {
            ZooKeeper zooKeeper = connected();
            for (int left = random(MAX_EXTRA_SYNCS); left >= 0; left--) {
                counters.merge("most-syncs", extraSyncsInFlight.incrementAndGet(), Math::max);
                zooKeeper.sync("/", (code, path, context) -> extraSyncsInFlight.decrementAndGet(), null);
                if (random(4) == 0) {
                    LockSupport.parkNanos(random(MAX_SYNC_GAP_NANOS));
                }
            }
            boolean isBehindSyncs = extraSyncsInFlight.get() > 0;
            if (read(name, activeKey()) && isBehindSyncs) {
                count("behind-syncs");
            }
        }

        void readOrWrite(String name) throws InterruptedException, IOException {
            if (random(3) == 0) {
                read(name, keyToRead());
            } else {
                write(name);
            }
        }
    }

    static void repeat(Action action) {
        Thread thread = new Thread(() -> {
            try {
                while (!isStopping) {
                    action.run();
                }
            } catch (InterruptedException expected) {
                // The run has ended.
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        });
        threads.add(thread);
        thread.start();
    }

    static void repeatAtLimitedRate(Action action) {
        repeat(() -> {
            for (int done = 0; done < OPERATIONS_PER_TICK && !isStopping; done++) {
                action.run();
            }
            if (System.nanoTime() - hurryUntil > 0) {
                Thread.sleep(TICK_MILLIS - System.currentTimeMillis() % TICK_MILLIS);
            }
        });
    }

    static void startClients(List<String> endpoints) {
        for (String endpoint : endpoints) {
            Client writer = new Client(List.of(endpoint), PINNED_SESSION_MILLIS);
            repeatAtLimitedRate(() -> writer.readOrWrite("writer@" + endpoint));
            // At an isolated server, a write would hold up all later reads of its session.
            Client reader = new Client(List.of(endpoint), PINNED_SESSION_MILLIS);
            repeatAtLimitedRate(() -> reader.read("reader@" + endpoint, keyToRead()));
            // Only a read that begins late in a pause can prove that the server is stale when it wakes up.
            for (int index = 0; index < SLOW_READERS; index++) {
                repeat(() -> {
                    Thread.sleep(random(SLOW_READER_MAX_PAUSE_MILLIS));
                    reader.read("slow-reader@" + endpoint, activeKey());
                });
            }
            Client pipeline = new Client(List.of(endpoint), PINNED_SESSION_MILLIS);
            for (int index = 0; usesSync && index < PIPELINED_READERS; index++) {
                repeatAtLimitedRate(() -> pipeline.readBehindSyncs("pipeline@" + endpoint));
            }
        }
        for (int index = 0; index < ROAMING_CLIENTS; index++) {
            String name = "roaming-" + index;
            Client client = new Client(endpoints, ROAMING_SESSION_MILLIS);
            repeatAtLimitedRate(() -> client.readOrWrite(name));
        }
    }

    static void stopClients() throws InterruptedException {
        isStopping = true;
        threads.forEach(Thread::interrupt);
        for (Thread thread : threads) {
            thread.join();
        }
    }

    static void readAllKeys(List<String> endpoints) throws InterruptedException, IOException {
        int lastKey = newestKey();
        for (String endpoint : endpoints) {
            Client client = new Client(List.of(endpoint), PINNED_SESSION_MILLIS);
            int key = 0;
            while (key <= lastKey) {
                if (client.read("final@" + endpoint, key)) {
                    key++;
                }
            }
        }
    }

    static void printCounters() {
        StringBuilder line = new StringBuilder();
        counters.forEach((name, count) -> line.append(name).append('=').append(count).append(' '));
        System.out.println(line);
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        history = new BufferedWriter(new FileWriter(arguments[0]));
        usesSync = arguments[1].equals("sync");
        startClients(List.of(arguments).subList(2, arguments.length));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            List<String> words = List.of(line.split(" "));
            switch (words.get(0)) {
                case "count" -> printCounters();
                case "hurry" -> hurryUntil = System.nanoTime() + HURRY_NANOS;
                case "finish" -> {
                    stopClients();
                    history.flush();
                    readAllKeys(words.subList(1, words.size()));
                    printCounters();
                }
                default -> throw new IllegalArgumentException(line);
            }
        }
        stopClients();
        history.close();
        System.exit(0);
    }
}
