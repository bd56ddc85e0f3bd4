import java.nio.file.*;
import java.util.stream.IntStream;
import org.apache.spark.SparkConf;
import org.apache.spark.api.java.JavaSparkContext;

/** Runs one job before the failover of the master, and one after it. */
public class Sums {
    static int sum(JavaSparkContext spark, int last) {
        return spark.parallelize(IntStream.rangeClosed(1, last).boxed().toList(), 4).reduce((a, b) -> a + b);
    }

    static void await(String file) throws InterruptedException {
        while (!Files.exists(Path.of(file))) Thread.sleep(200);
    }

    public static void main(String[] args) throws Exception {
        try (JavaSparkContext spark = new JavaSparkContext(new SparkConf())) {
            System.out.println("first: " + sum(spark, 1000));
            await("continue");
            System.out.println("second: " + sum(spark, 2000));
            await("end");
        }
    }
}
