package org.awaitility;

import java.time.Duration;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.function.Executable;

/** Debian has no Awaitility. These are the calls that Curator's tests make. */
public final class Awaitility {
    private Duration limit = Duration.ofSeconds(10);
    private Duration pause = Duration.ofMillis(100);

    public static Awaitility await(String... label) {
        return new Awaitility();
    }

    public Awaitility atMost(Duration time) {
        limit = time;
        return this;
    }

    public Awaitility pollInterval(Duration time) {
        pause = time;
        return this;
    }

    public Awaitility pollInSameThread() {
        return this;
    }

    public void until(Callable<Boolean> condition) {
        untilAsserted(() -> org.junit.jupiter.api.Assertions.assertTrue(condition.call()));
    }

    public void untilAsserted(Executable check) {
        long end = System.nanoTime() + limit.toNanos();
        while (true) {
            try {
                Thread.sleep(pause.toMillis());
                check.execute();
                return;
            } catch (AssertionError notYet) {
                if (System.nanoTime() > end) {
                    throw notYet;
                }
            } catch (Throwable error) {
                throw new IllegalStateException(error);
            }
        }
    }
}
