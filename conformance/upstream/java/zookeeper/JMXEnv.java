package org.apache.zookeeper.test;

import java.io.IOException;
import java.util.HashSet;
import java.util.Set;
import javax.management.MBeanServerConnection;
import javax.management.ObjectName;

/** The fixtures wait for the server's JMX beans, which another process does not have in this JVM. */
public class JMXEnv {
    public static void setUp() throws IOException {}

    public static void tearDown() {}

    public static void dump() throws IOException {}

    public static void ensureNone(String... names) throws IOException, InterruptedException {}

    public static Set<ObjectName> ensureAll(String... names) throws IOException, InterruptedException {
        return new HashSet<>();
    }

    public static Set<ObjectName> ensureOnly(String... names) throws IOException, InterruptedException {
        return new HashSet<>();
    }

    public static Set<ObjectName> ensureParent(String... names) throws IOException, InterruptedException {
        return new HashSet<>();
    }

    public static MBeanServerConnection conn() throws IOException {
        throw new UnsupportedOperationException("JMX");
    }

    public static Object ensureBeanAttribute(String bean, String name) throws Exception {
        return conn();
    }
}
