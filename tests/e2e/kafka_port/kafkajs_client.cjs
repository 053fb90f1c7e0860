// kafkajs as a process: VERB BROKER TOPIC ... client.py describes the verb drain, and shared/test_node.py the others.

const assert = require("node:assert/strict");
const { EventEmitter, once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const kafkajs = require("kafkajs");

const EQUAL_ANSWERS = 30;
const FETCH_BYTES = 300;
const METADATA_AGE_MS = 2000;
const TOPIC = kafkajs.ConfigResourceTypes.TOPIC;

const [verb, broker, ...parameters] = process.argv.slice(2);

function client(address = broker) {
  const logCreator = () => (entry) => console.error(JSON.stringify(entry.log));
  return new kafkajs.Kafka({ brokers: [address], connectionTimeout: 30_000, logCreator });
}

async function connected(one) {
  await one.connect();
  return one;
}

function newProducer(options) {
  return connected(client().producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner, ...options }));
}

/** Reads `count` records as a member of a group, commits them and leaves. */
async function read(topics, count, { fromBeginning = true, ...options }) {
  const consumer = await connected(client().consumer({ maxWaitTimeInMs: 100, ...options }));
  const records = [];
  await consumer.subscribe({ topics, fromBeginning });
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    consumer.on(consumer.events.END_BATCH_PROCESS, () => records.length >= count && resolve());
    consumer.run({ eachMessage: async ({ topic, partition, message }) => records.push({ topic, partition, ...message }) });
  });
  await consumer.disconnect();
  return records;
}

async function drain(topics, groupId, count) {
  for (const one of await read(topics.split(","), Number(count), { groupId, maxBytesPerPartition: FETCH_BYTES })) {
    const { topic, partition, offset, timestamp, batchContext, key, value } = one;
    console.log(`${topic} ${partition} ${offset} ${timestamp} ${batchContext.timestampType} ${key} ${value}`);
  }
}

async function tour(topic) {
  const groupId = topic;
  const admin = await connected(client().admin());
  const retention = (value) => [{ name: "retention.ms", value }];
  const topics = [{ topic, numPartitions: 1, configEntries: retention("3600000") }];
  assert.equal(await admin.createTopics({ topics }), true);
  assert.equal(await admin.createTopics({ topics }), false);

  const producer = await newProducer({ idempotent: true });
  const messages = ["a", "b", "c"].map((value) => ({ key: value, value, headers: { name: value } }));
  await producer.send({ topic, messages, compression: kafkajs.CompressionTypes.GZIP });
  await producer.disconnect();
  const readAll = async (options) =>
    (await read([topic], 3, { groupId, ...options })).map((one) => `${one.key}${one.value}${one.headers.name}`);
  const committed = async (options) => (await admin.fetchOffsets({ groupId, topics: [topic], ...options }))[0].partitions[0].offset;
  assert.deepEqual(await readAll(), ["aaa", "bbb", "ccc"]);
  assert.equal(await committed(), "3");

  // kafkajs commits -2 for the beginning, and relies on getting it back.
  await admin.resetOffsets({ groupId, topic, earliest: true });
  assert.equal(await committed({ resolveOffsets: true }), "0");
  assert.deepEqual(await readAll({ fromBeginning: false }), ["aaa", "bbb", "ccc"]);

  await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: "2" }] });
  assert.deepEqual(await admin.fetchTopicOffsets(topic), [{ partition: 0, offset: "3", high: "3", low: "2" }]);
  await admin.createPartitions({ topicPartitions: [{ topic, count: 3 }] });
  await until(async () => (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0].partitions.length === 3);
  await admin.alterConfigs({ resources: [{ type: TOPIC, name: topic, configEntries: retention("7200000") }] });
  await until(async () => {
    const { resources } = await admin.describeConfigs({ resources: [{ type: TOPIC, name: topic, configNames: ["retention.ms"] }] });
    return resources[0].configEntries[0].configValue === "7200000";
  });

  assert.ok((await admin.listGroups()).groups.some((group) => group.groupId === groupId));
  assert.equal((await admin.describeGroups([groupId])).groups[0].state, "Empty");
  await admin.deleteGroups([groupId]);
  await admin.deleteTopics({ topics: [topic] });
  await admin.disconnect();
}

/** Waits for a condition, since a change reaches the other extensions a moment later. */
async function until(condition) {
  while (!(await condition())) await sleep(100);
}

async function refresh(topic, refreshes) {
  // kafkajs asks a random broker each time.
  const admin = await connected(client().admin());
  const leaders = async () => {
    const [{ partitions }] = (await admin.fetchTopicMetadata({ topics: [topic] })).topics;
    return partitions.map((one) => `${one.partitionId}:${one.leader}`).sort();
  };
  const answers = [];
  await until(async () => {
    answers.length = 0;
    while (answers.length < EQUAL_ANSWERS) answers.push(await leaders());
    return new Set(answers.map(String)).size === 1;
  });
  await admin.disconnect();

  const options = { metadataMaxAge: METADATA_AGE_MS };
  const consumer = await connected(client().consumer({ groupId: topic, ...options }));
  const producer = await newProducer({ idempotent: true, ...options });
  const [arrivals, missing] = [new EventEmitter(), new Set()];
  let seen = 0;
  // Requests before the first round has arrived belong to the consumer's start, and are no refreshes.
  arrivals.once("all", () =>
    consumer.on(consumer.events.REQUEST, ({ payload }) => (seen += payload.apiName === "Metadata")),
  );
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ message }) => missing.delete(`${message.value}`) && !missing.size && arrivals.emit("all"),
  });
  let longestMs = 0;
  const began = Date.now();
  for (let round = 0; seen < refreshes || Date.now() - began < refreshes * METADATA_AGE_MS; round++) {
    const messages = answers[0].map((_, partition) => ({ partition, value: `${round} ${partition}` }));
    for (const { value } of messages) missing.add(value);
    const sent = Date.now();
    await Promise.all([once(arrivals, "all"), producer.send({ topic, messages })]);
    longestMs = Math.max(longestMs, Date.now() - sent);
    await sleep(100);
  }
  await Promise.all([consumer.disconnect(), producer.disconnect()]);
  console.log(longestMs);
}

({ drain, tour, refresh })[verb](...parameters);
