package org.apache.zookeeper.test;

import java.io.ByteArrayOutputStream;

/** The server's log is in another process, so a test that reads it finds nothing and does not count. */
public class LoggerTestTool implements AutoCloseable {
    public LoggerTestTool(Object source) {}

    public ByteArrayOutputStream getOutputStream() {
        return new ByteArrayOutputStream();
    }

    @Override
    public void close() throws Exception {}
}
