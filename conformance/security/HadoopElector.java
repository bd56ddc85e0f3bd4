import java.util.List;
import org.apache.hadoop.ha.ActiveStandbyElector;
import org.apache.hadoop.util.ZKUtil;

/** HadoopElector ENDPOINTS NAME joins an election as a NameNode's failover controller does, and prints its events. */
public class HadoopElector implements ActiveStandbyElector.ActiveStandbyElectorCallback {
    static final int SESSION_TIMEOUT_MILLIS = 20_000;
    static final int MAX_RETRIES = 10;

    public static void main(String[] args) throws Exception {
        var acl = ZKUtil.parseACLs("sasl:hdfs:cdrwa");
        var elector = new ActiveStandbyElector(
                args[0], SESSION_TIMEOUT_MILLIS, "/hadoop-ha/test", acl, List.of(),
                new HadoopElector(), MAX_RETRIES, null);
        elector.ensureParentZNode();
        elector.joinElection(args[1].getBytes());
        System.in.read();
        System.exit(0);
    }

    @Override
    public void becomeActive() {
        System.out.println("active");
    }

    @Override
    public void becomeStandby() {
        System.out.println("standby");
    }

    @Override
    public void enterNeutralMode() {
        System.out.println("neutral");
    }

    @Override
    public void notifyFatalError(String message) {
        System.out.println("fatal " + message);
    }

    @Override
    public void fenceOldActive(byte[] name) {
        System.out.println("fence " + new String(name));
    }
}
