package upstream;

import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.net.InetSocketAddress;
import java.util.List;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.TestSource;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Runs one class, and writes a line for each test. Arguments: result file, class, wanted and unwanted methods. */
public final class Launcher implements TestExecutionListener {
    static volatile String current = "";
    private static volatile boolean contacted;
    private static PrintStream results;
    private int earlierServers;

    /** Called by the patched client, so that a test which never talks to a server is not counted. */
    public static void contact() {
        contacted = true;
    }

    /** Called by the patched client before it opens a connection. */
    public static void connect(InetSocketAddress to) throws IOException {
        if (to.isUnresolved() || !(to.getAddress().isLoopbackAddress() || to.getAddress().isAnyLocalAddress())) {
            throw new IOException("only loopback is allowed: " + to);
        }
        contact();
    }

    public static void main(String[] arguments) throws Exception {
        results = new PrintStream(new FileOutputStream(arguments[0]), true);
        String testClass = arguments[1];
        String wanted = arguments[2];
        String unwanted = arguments[3];
        PostDiscoveryFilter filter = test -> {
            String name = method(test.getSource().orElse(null));
            if (name.matches(unwanted)) {
                report(name, "left-out", "");
                return FilterResult.excluded("left out");
            }
            return FilterResult.includedIf(name.equals("*") || name.matches(wanted));
        };
        LauncherFactory.create().execute(
                LauncherDiscoveryRequestBuilder.request()
                        .selectors(DiscoverySelectors.selectClass(testClass)).filters(filter).build(),
                new Launcher());
        // Some tests leave threads behind, which would keep the JVM alive.
        Runtime.getRuntime().halt(0);
    }

    private static String method(TestSource source) {
        return source instanceof MethodSource ? ((MethodSource) source).getMethodName() : "*";
    }

    /** The method, and for a test with parameters the number of the invocation. */
    private static String name(TestIdentifier test) {
        String last = test.getUniqueIdObject().getLastSegment().getValue();
        return method(test.getSource().orElse(null)) + (last.startsWith("#") ? last : "");
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        if (test.isTest()) {
            current = name(test);
            contacted = false;
            earlierServers = Server.STARTED.size();
            System.err.println("=== " + current);
            report(name(test), "unfinished", "");
        }
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        report(name(test), "disabled", "");
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        List<Server> own = List.copyOf(Server.STARTED).subList(earlierServers, Server.STARTED.size());
        if (result.getStatus() == TestExecutionResult.Status.FAILED) {
            Throwable error = result.getThrowable().get();
            error.printStackTrace();
            report(name(test), "failed", reason(test, error, own));
        } else if (result.getStatus() == TestExecutionResult.Status.ABORTED) {
            report(name(test), "disabled", "");
        } else if (test.isTest()) {
            boolean served = !own.isEmpty() || Server.STARTED.stream().anyMatch(server -> server.process.isAlive());
            report(name(test), served && contacted ? "passed" : "no-server", "");
        }
        if (test.isTest()) {
            own.forEach(Server::kill);
        }
    }

    private static String reason(TestIdentifier test, Throwable error, List<Server> servers) {
        for (Server server : servers) {
            if (!server.process.isAlive() && server.process.exitValue() == 2) {
                return "a server refused to start: " + server.lastLogLine();
            }
        }
        for (StackTraceElement frame : error.getStackTrace()) {
            if (frame.getMethodName().equals(method(test.getSource().orElse(null)))) {
                return frame.getFileName() + ":" + frame.getLineNumber() + " " + error;
            }
        }
        return error.toString();
    }

    private static void report(String test, String outcome, String reason) {
        results.println(String.format("%s\t%s\t%.400s", test, outcome, reason.replaceAll("[^!-~]+", " ")));
    }
}
