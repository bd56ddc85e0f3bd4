import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.AppConfigurationEntry.LoginModuleControlFlag;
import javax.security.auth.login.Configuration;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;

/**
 * KerberosDriver ENDPOINT KEYTAB reads lines of PRINCIPAL SERVICE ACTION PATH, and prints a result for each. Every
 * line gets a new session and new tickets. The principal "-" does not log in.
 */
public class KerberosDriver {
    static final int TIMEOUT_MILLIS = 40_000;

    public static void main(String[] args) throws Exception {
        Configuration.setConfiguration(new Configuration() {
            @Override
            public AppConfigurationEntry[] getAppConfigurationEntry(String principal) {
                var options = Map.of("useKeyTab", "true", "keyTab", args[1], "principal", principal);
                var module = "com.sun.security.auth.module.Krb5LoginModule";
                var entry = new AppConfigurationEntry(module, LoginModuleControlFlag.REQUIRED, options);
                return new AppConfigurationEntry[] {entry};
            }
        });
        var input = new Scanner(System.in);
        while (input.hasNext()) {
            System.out.println(runAs(args[0], input.next(), input.next(), input.next(), input.next()));
        }
        System.exit(0);
    }

    static String runAs(String endpoint, String principal, String service, String action, String path)
            throws Exception {
        boolean logsIn = !principal.equals("-");
        var config = new ZKClientConfig();
        config.setProperty("zookeeper.sasl.client", String.valueOf(logsIn));
        config.setProperty("zookeeper.sasl.clientconfig", principal);
        config.setProperty("zookeeper.server.principal", service);
        config.setProperty("zookeeper.request.timeout", String.valueOf(TIMEOUT_MILLIS));
        var states = new LinkedBlockingQueue<KeeperState>();
        try (var zk = new ZooKeeper(endpoint, TIMEOUT_MILLIS, event -> states.add(event.getState()), config)) {
            var state = states.poll(TIMEOUT_MILLIS, TimeUnit.MILLISECONDS);
            if (state != KeeperState.SyncConnected) {
                return "no session: " + state;
            }
            if (logsIn) {
                state = states.poll(TIMEOUT_MILLIS, TimeUnit.MILLISECONDS);
                if (state != KeeperState.SaslAuthenticated) {
                    return state == null ? "no answer" : "refused";
                }
            }
            return run(zk, action, path);
        } catch (KeeperException error) {
            return error.code().name();
        }
    }

    static String run(ZooKeeper zk, String action, String path) throws Exception {
        switch (action) {
            case "id":
                var ids = zk.whoAmI().stream().filter(id -> id.getAuthScheme().equals("sasl"));
                return ids.map(id -> id.getUser()).findFirst().orElse("none");
            case "create":
                zk.create(path, "data".getBytes(), ZooDefs.Ids.CREATOR_ALL_ACL, CreateMode.PERSISTENT);
                var owner = zk.getACL(path, null).get(0).getId();
                return owner.getScheme() + ":" + owner.getId();
            case "get":
                return new String(zk.getData(path, false, null));
            default:
                throw new IllegalArgumentException(action);
        }
    }
}
