import java.io.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

/** Kafka's Java client as a process: VERB BROKER TOPIC ... client.py describes the verbs, and shared/test_admin.py the verbs admin and new-protocol. */
public class Client {
    static final List<String> CODECS = List.of("snappy", "zstd", "lz4", "gzip");
    static final int FETCH_BYTES = 300;
    static final int KEYS = 101;
    static final String PADDING = "x".repeat(60);
    static final Duration POLL = Duration.ofMillis(100);
    static final OutputStream OUTPUT = new FileOutputStream(FileDescriptor.out);

    public static void main(String[] arguments) throws Exception {
        // The library logs to System.out.
        System.setOut(System.err);
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", arguments[1]));
        for (var argument : arguments) {
            var setting = argument.split("=");
            if (setting.length == 2) settings.put(setting[0], setting[1]);
        }
        var topic = arguments[2];
        switch (arguments[0]) {
            case "produce" -> produce(settings, topic, Long.parseLong(arguments[3]), Long.parseLong(arguments[4]));
            case "consume" -> consume(settings, topic, arguments[3]);
            case "read" -> read(settings, new TopicPartition(topic, 0));
            case "drain" -> drain(settings, List.of(topic.split(",")), arguments[3], Integer.parseInt(arguments[4]));
            case "admin" -> admin(settings, topic);
            case "new-protocol" -> useNewProtocol(settings, topic);
            default -> throw new IllegalArgumentException(arguments[0]);
        }
    }

    static void produce(Map<String, Object> settings, String topic, long rate, long minimum) throws Exception {
        var producers = new LinkedHashMap<String, Producer<String, String>>();
        for (var codec : CODECS) {
            settings.putAll(Map.of("compression.type", codec, "linger.ms", 20));
            producers.put(codec, new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer()));
        }
        Callback exitOnError = (metadata, error) -> {
            if (error == null) return;
            error.printStackTrace();
            System.exit(1);
        };
        var input = watchInput();
        long number = 0;
        while (input.isAlive() || number < minimum) {
            for (var codec : CODECS) {
                var value = "java-" + codec + " " + number + " " + PADDING;
                producers.get(codec).send(new ProducerRecord<>(topic, "" + number++ % KEYS, value), exitOnError);
            }
            if (number % 100 == 0 && input.isAlive()) Thread.sleep(100_000 / rate);
        }
        producers.values().forEach(Producer::close);
        emit(List.of("" + number));
    }

    static void consume(Map<String, Object> settings, String topic, String group) {
        settings.putAll(Map.of("group.id", group, "heartbeat.interval.ms", 500));
        settings.putAll(Map.of("auto.offset.reset", "earliest", "enable.auto.commit", false, "max.poll.records", 10_000));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                public void onPartitionsRevoked(Collection<TopicPartition> revoked) {}

                public void onPartitionsAssigned(Collection<TopicPartition> assigned) {
                    emit(List.of("assigned java " + assigned.size()));
                }
            });
            for (var input = watchInput(); input.isAlive(); ) {
                var lines = new ArrayList<String>();
                var commits = new HashMap<Integer, String>();
                for (var record : consumer.poll(POLL)) {
                    lines.add("record " + record.partition() + " " + record.offset() + " " + record.value());
                    commits.put(record.partition(), "committed " + record.partition() + " " + (record.offset() + 1));
                }
                if (lines.isEmpty()) continue;
                emit(lines);
                try {
                    consumer.commitSync();
                    emit(commits.values());
                } catch (CommitFailedException | RebalanceInProgressException error) {
                    System.err.println("not committed: " + error);
                }
            }
        }
    }

    static void read(Map<String, Object> settings, TopicPartition partition) {
        settings.putAll(Map.of("max.poll.records", 1, "fetch.max.wait.ms", (int) POLL.toMillis()));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            for (var input = new Scanner(System.in); input.hasNext(); ) {
                var kind = input.next();
                long start = input.nextLong(), max = input.nextLong(), waitMs = input.nextLong();
                long end = consumer.endOffsets(List.of(partition)).get(partition);
                if (kind.equals("time")) {
                    var found = consumer.offsetsForTimes(Map.of(partition, start)).get(partition);
                    start = found == null ? end : found.offset();
                }
                consumer.seek(partition, start);
                emit(List.of("ready"));
                var records = new ArrayList<String>();
                long deadline = System.nanoTime() + waitMs * 1_000_000;
                while (records.size() < max && (start + records.size() < end || System.nanoTime() < deadline)) {
                    for (var one : consumer.poll(POLL)) {
                        records.add(one.offset() + "," + one.timestamp() + "," + one.key() + "," + one.value());
                    }
                }
                emit(List.of(String.join(" ", records)));
            }
        }
    }

    static void drain(Map<String, Object> settings, List<String> topics, String group, int count) {
        settings.putAll(Map.of("group.id", group, "auto.offset.reset", "earliest"));
        settings.putAll(Map.of("max.partition.fetch.bytes", FETCH_BYTES, "fetch.max.wait.ms", (int) POLL.toMillis()));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(topics);
            var lines = new ArrayList<String>();
            while (lines.size() < count) {
                for (var one : consumer.poll(POLL)) {
                    var position = one.topic() + " " + one.partition() + " " + one.offset();
                    var time = one.timestamp() + " " + one.timestampType().id;
                    lines.add(position + " " + time + " " + one.key() + " " + one.value());
                }
            }
            // Kafka Connect and Kafka Streams wait for this when they restore their state.
            consumer.endOffsets(consumer.assignment()).forEach((partition, end) -> {
                if (consumer.position(partition) != end) throw new AssertionError(partition + " is not at its end");
            });
            consumer.commitSync();
            emit(lines);
        }
    }

    static void admin(Map<String, Object> settings, String topic) throws Exception {
        try (var admin = Admin.create(settings)) {
            var wanted = List.of(new NewTopic(topic, 5, (short) 3).configs(Map.of("retention.ms", "3600000")));
            admin.createTopics(wanted).all().get();
            try {
                admin.createTopics(wanted).all().get();
                throw new AssertionError("the topic was created twice");
            } catch (ExecutionException error) {
                if (!(error.getCause() instanceof TopicExistsException)) throw error;
            }
            var partitions = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions();
            var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
            var config = admin.describeConfigs(List.of(resource)).all().get().get(resource);
            var brokers = admin.describeCluster().nodes().get().stream().map(node -> node.id()).toList();
            var sized = admin.describeLogDirs(brokers).allDescriptions().get().values().stream()
                .flatMap(directories -> directories.values().stream())
                .flatMap(directory -> directory.replicaInfos().keySet().stream())
                .filter(partition -> partition.topic().equals(topic));
            if (sized.count() != partitions.size()) throw new AssertionError("the sizes of partitions are missing");
            admin.deleteTopics(List.of(topic)).all().get();
            emit(List.of(partitions.size() + " " + config.get("retention.ms").value()));
        }
    }

    static void useNewProtocol(Map<String, Object> settings, String topic) throws Exception {
        settings.putAll(Map.of("group.id", topic, "group.protocol", "consumer"));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) consumer.poll(POLL);
        } catch (UnsupportedVersionException error) {
            emit(List.of(error.getMessage()));
        }
    }

    /** Returns a thread that ends with the standard input. */
    static Thread watchInput() {
        var reader = new Thread(() -> new Scanner(System.in).hasNext());
        reader.setDaemon(true);
        reader.start();
        return reader;
    }

    /** Prints lines with one write, because several consumers append to the same file. */
    static void emit(Collection<String> lines) {
        try {
            OUTPUT.write((String.join("\n", lines) + "\n").getBytes());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
