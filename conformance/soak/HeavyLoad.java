import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * Pipelines mixed requests: `HeavyLoad REQUESTS_PER_SECOND ENDPOINT...`. The rate 0 means as many as possible.
 *
 * <p>For each byte of its input, it prints the number of answered requests. It exits with 1 as soon as a request
 * fails, or a session loses its connection.
 */
public class HeavyLoad {
    static final int SESSIONS = 12;
    static final int SESSION_MILLIS = 10_000;
    static final int REQUESTS_IN_FLIGHT = 64;
    static final int KEYS = 10_000;
    static final int PARENTS = 200;
    static final int TICK_MILLIS = 10;

    static final byte[][] values = new byte[KEYS][];
    static final AtomicLong answered = new AtomicLong();

    static void fail(String reason) {
        System.err.println(reason);
        System.exit(1);
    }

    /** A key keeps its size, so that the size of the tree is constant. */
    static int valueBytes(int key) {
        if (key < 5) return 900_000;
        if (key < 50) return 100_000;
        return key < 500 ? 10_000 : 100;
    }

    static String parent(int key) {
        return "/" + key % PARENTS;
    }

    static String path(int key) {
        return parent(key) + "/" + key;
    }

    static class Client {
        final Semaphore window = new Semaphore(REQUESTS_IN_FLIGHT);
        final ZooKeeper session;

        Client(String endpoint) throws Exception {
            CountDownLatch connected = new CountDownLatch(1);
            session = new ZooKeeper(endpoint, SESSION_MILLIS, event -> {
                if (event.getState() != KeeperState.SyncConnected) {
                    fail("a session at " + endpoint + " is " + event.getState());
                }
                connected.countDown();
            });
            connected.await();
        }

        void createKeys() throws Exception {
            for (int first = 0; first < PARENTS; first++) {
                List<Op> creates = new ArrayList<>();
                creates.add(Op.create(parent(first), null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT));
                for (int key = first; key < KEYS; key += PARENTS) {
                    values[key] = new byte[valueBytes(key)];
                    ThreadLocalRandom.current().nextBytes(values[key]);
                    creates.add(Op.create(path(key), values[key], Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT));
                }
                session.multi(creates);
            }
        }

        void onReply(int code) {
            if (code != Code.OK.intValue()) {
                fail("a request failed with " + Code.get(code));
            }
            answered.incrementAndGet();
            window.release();
        }

        void send() {
            window.acquireUninterruptibly();
            int key = ThreadLocalRandom.current().nextInt(KEYS);
            switch (ThreadLocalRandom.current().nextInt(10)) {
                case 0 -> session.sync("/", (code, path, context) -> onReply(code), null);
                case 1 -> session.getChildren(parent(key), false, (code, path, context, names) -> onReply(code), null);
                case 2 -> session.multi(
                        List.of(Op.getData(path(key)), Op.getData(path(KEYS - 1 - key))),
                        (code, path, context, results) -> onReply(code), null);
                case 3, 4 -> session.getData(path(key), true, (code, path, context, data, stat) -> onReply(code), null);
                default -> session.setData(path(key), values[key], -1, (code, path, context, stat) -> onReply(code), null);
            }
        }

        void run(double perSecond) {
            long began = System.nanoTime();
            try {
                for (long sent = 0; ; sent++) {
                    while (perSecond > 0 && sent > perSecond * (System.nanoTime() - began) / 1e9) {
                        Thread.sleep(TICK_MILLIS);
                    }
                    send();
                }
            } catch (InterruptedException error) {
                throw new IllegalStateException(error);
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error.toString()));
        double perSession = Double.parseDouble(arguments[0]) / SESSIONS;
        new Client(arguments[1]).createKeys();
        for (int index = 0; index < SESSIONS; index++) {
            Client client = new Client(arguments[1 + index % (arguments.length - 1)]);
            new Thread(() -> client.run(perSession)).start();
        }
        while (System.in.read() >= 0) {
            System.out.println(answered.get());
        }
        System.exit(0);
    }
}
