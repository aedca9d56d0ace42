import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.FileReader;
import java.util.Properties;

/** Runs Debezium with the properties file in its argument, and prints each event as a line of JSON. */
public class Debezium {
    public static void main(String[] args) throws Exception {
        var properties = new Properties();
        properties.load(new FileReader(args[0]));
        DebeziumEngine.create(Json.class)
            .using(properties)
            .notifying(event -> System.out.println(event.value()))
            .using((succeeded, message, error) -> {
                System.err.println("Debezium has stopped: " + message);
                if (error != null) error.printStackTrace();
                Runtime.getRuntime().halt(1);
            })
            .build()
            .run();
    }
}
