import java.io.*;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.zookeeper.*;

/**
 * Holds an ephemeral znode, and creates one znode after the other. It answers each line of its input once further writes
 * have succeeded. Its waits have no limit, because the caller has one. Java's flags configure TLS.
 */
public class SecureSession {
    static final int SESSION_MILLIS = 60_000;
    static final AtomicInteger ACKNOWLEDGED = new AtomicInteger();
    static ZooKeeper client;

    /** Repeats the request after a lost connection, but not after a lost session. */
    static <T> T retry(Callable<T> request) throws Exception {
        while (true) {
            try {
                return request.call();
            } catch (KeeperException.ConnectionLossException error) {
                Thread.sleep(100);
            }
        }
    }

    /** Only a client with the same certificate may use the znode. */
    static void create(String path, CreateMode mode) throws Exception {
        try {
            retry(() -> client.create(path, new byte[0], ZooDefs.Ids.CREATOR_ALL_ACL, mode));
        } catch (KeeperException.NodeExistsException error) {
            // The reply to an earlier attempt was lost.
        }
    }

    static void write() {
        try {
            while (true) {
                create("/secure/" + ACKNOWLEDGED.get(), CreateMode.PERSISTENT);
                ACKNOWLEDGED.incrementAndGet();
                Thread.sleep(50);
            }
        } catch (Exception error) {
            System.out.println(error);
            System.exit(1);
        }
    }

    static String verify() throws Exception {
        int target = ACKNOWLEDGED.get() + 2;
        while (ACKNOWLEDGED.get() < target) Thread.sleep(50);
        Set<String> names = new HashSet<>(retry(() -> client.getChildren("/secure", false)));
        for (int number = 0; number < target; number++) {
            if (!names.contains(String.valueOf(number))) return "write " + number + " is lost";
        }
        var held = retry(() -> client.exists("/held", false));
        return held != null && held.getEphemeralOwner() == client.getSessionId() ? "intact" : "the ephemeral znode is lost";
    }

    public static void main(String[] arguments) throws Exception {
        client = new ZooKeeper(arguments[0], SESSION_MILLIS, event -> {});
        create("/held", CreateMode.EPHEMERAL);
        create("/secure", CreateMode.PERSISTENT);
        new Thread(SecureSession::write).start();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        while (input.readLine() != null) System.out.println(verify());
        System.exit(0);
    }
}
