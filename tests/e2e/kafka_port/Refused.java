import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** A long-lived producer. See refused.py. */
public class Refused {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "enable.idempotence", true);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
                String[] words = line.split(" ");
                String key = words[1].equals("-") ? null : words[1];
                var record = new ProducerRecord<>(words[0], key, "x".repeat(Integer.parseInt(words[2])));
                producer.send(record, (stored, error) -> {
                    String result = error == null ? "ok" : error.getClass().getSimpleName();
                    System.out.println(words[1] + " " + result);
                });
            });
        }
    }
}
