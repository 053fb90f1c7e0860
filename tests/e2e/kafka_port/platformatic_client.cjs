// @platformatic/kafka as a process: VERB BROKER TOPIC ... client.py describes the verb drain, and shared/test_node.py the others.

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const kafka = require("@platformatic/kafka");

const CODECS = ["gzip", "snappy", "lz4"];
const FETCH_BYTES = 300;
const TOPIC = kafka.ConfigResourceTypes.TOPIC;

const [verb, broker, ...parameters] = process.argv.slice(2);
const settings = { clientId: "platformatic", bootstrapBrokers: [broker], connectTimeout: 30_000, timeout: 30_000 };

/** Yields records as a member of a group, and commits them. */
async function* records(topics, groupId, options) {
  const consumer = new kafka.Consumer({ ...settings, groupId, maxWaitTime: 100, ...options });
  try {
    const start = { mode: "committed", fallbackMode: "earliest" };
    const stream = await consumer.consume({ topics, ...start, autocommit: false, maxBytesPerPartition: FETCH_BYTES });
    for await (const record of stream) {
      await record.commit();
      yield record;
    }
  } finally {
    await consumer.close(true);
  }
}

async function read(topics, groupId, count) {
  const found = [];
  for await (const record of records(topics, groupId)) {
    if (found.push(record) === count) return found;
  }
}

async function drain(topics, groupId, count) {
  for (const { topic, partition, offset, timestamp, key, value } of await read(topics.split(","), groupId, Number(count))) {
    // This client ignores the type of a timestamp.
    console.log(`${topic} ${partition} ${offset} ${timestamp} 0 ${key} ${value ?? null}`);
  }
}

async function follow(topic, groupId) {
  try {
    for await (const { value } of records([topic], groupId, { metadataMaxAge: 3_600_000 })) console.log(`${value}`);
  } catch (error) {
    if (!error.findBy?.("apiId", "UNKNOWN_TOPIC_ID")) throw error;
    console.log("UNKNOWN_TOPIC_ID");
  }
}

async function tour(topic) {
  const admin = new kafka.Admin(settings);
  const retention = (value) => [{ name: "retention.ms", value }];
  const wanted = { topics: [topic], partitions: 1, replicas: 1, configs: retention("3600000") };
  const [created] = await admin.createTopics(wanted);
  await assert.rejects(admin.createTopics(wanted), (error) => !!error.findBy("apiId", "TOPIC_ALREADY_EXISTS"));
  const describe = async () => (await admin.metadata({ topics: [topic], forceUpdate: true })).topics.get(topic);
  assert.equal((await describe()).id, created.id);

  const producer = new kafka.Producer({ ...settings, idempotent: true, serializers: kafka.stringSerializers });
  const value = (codec) => codec.repeat(50);
  for (const compression of CODECS) {
    await producer.send({ messages: [{ topic, key: compression, value: value(compression) }], compression });
  }
  await producer.close();
  const found = await read([topic], topic, CODECS.length);
  assert.deepEqual(found.map((one) => `${one.value}`), CODECS.map(value));
  const [group] = await admin.listConsumerGroupOffsets({ groups: [topic] });
  assert.equal(group.topics[0].partitions[0].committedOffset, BigInt(CODECS.length));

  const [deleted] = await admin.deleteRecords({ topics: [{ name: topic, partitions: [{ partition: 0, offset: 2n }] }] });
  assert.equal(deleted.partitions[0].lowWatermark, 2n);
  await admin.createPartitions({ topics: [{ name: topic, count: 3, assignments: null }] });
  await until(async () => (await describe()).partitionsCount === 3);
  const resource = { resourceType: TOPIC, resourceName: topic };
  const configs = retention("7200000").map((one) => ({ ...one, configOperation: kafka.IncrementalAlterConfigOperationTypes.SET }));
  await admin.incrementalAlterConfigs({ resources: [{ ...resource, configs }] });
  await until(async () => {
    const [described] = await admin.describeConfigs({ resources: [{ ...resource, configurationKeys: ["retention.ms"] }] });
    return described.configs[0].value === "7200000";
  });

  assert.ok((await admin.listGroups()).has(topic));
  assert.equal((await admin.describeGroups({ groups: [topic] })).get(topic).members.size, 0);
  await admin.deleteGroups({ groups: [topic] });
  await admin.deleteTopics({ topics: [topic] });
  await admin.close();
}

/** Waits for a condition, since a change reaches the other extensions a moment later. */
async function until(condition) {
  while (!(await condition())) await sleep(100);
}

({ drain, follow, tour })[verb](...parameters);
