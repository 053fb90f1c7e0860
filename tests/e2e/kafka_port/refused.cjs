// A long-lived producer. See refused.py.

const { Kafka, logLevel } = require("kafkajs");
const readline = require("node:readline");

async function main(broker) {
  const kafka = new Kafka({ brokers: [broker], logLevel: logLevel.NOTHING });
  const producer = kafka.producer({ idempotent: true, retry: { maxRetryTime: 500, retries: 1_000 } });
  await producer.connect();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [topic, name, size] = line.split(" ");
    const messages = [{ key: name === "-" ? null : name, value: "x".repeat(Number(size)) }];
    producer.send({ topic, messages }).then(
      () => console.log(name, "ok"),
      (error) => console.log(name, error.type ?? error.name),
    );
  }
}

main(process.argv[2]);
