{{/* The configuration of Kafka Connect's workers. */}}

{{/* The values of Connect, as JSON. With `helm upgrade --reuse-values`, they lack the defaults of values.yaml. */}}
{{- define "afdg.connectValues" -}}
{{- $resources := dict "requests" (dict "cpu" "500m" "memory" "2Gi") "limits" (dict "cpu" "2" "memory" "2Gi") }}
{{- $values := deepCopy .Values.connect }}
{{- range $name, $default := dict "replicas" 2 "pluginPath" "/kafka/connect" "nearExtensions" true "resources" $resources }}
{{- if not (hasKey $values $name) }}
{{- $_ := set $values $name $default }}
{{- end }}
{{- end }}
{{- toJson $values }}
{{- end }}

{{/* The properties of deploy/connect/worker.properties, which explains them, without its addresses. */}}
{{- define "afdg.connectDefaults" -}}
config.providers: env
config.providers.env.class: org.apache.kafka.common.config.provider.EnvVarConfigProvider
group.id: connect
config.storage.topic: connect-configs
offset.storage.topic: connect-offsets
status.storage.topic: connect-status
offset.storage.partitions: 4
status.storage.partitions: 1
config.storage.replication.factor: -1
offset.storage.replication.factor: -1
status.storage.replication.factor: -1
key.converter: org.apache.kafka.connect.json.JsonConverter
key.converter.schemas.enable: false
value.converter: org.apache.kafka.connect.json.JsonConverter
value.converter.schemas.enable: false
scheduled.rebalance.max.delay.ms: 0
consumer.session.timeout.ms: 10000
exactly.once.source.support: disabled
offset.flush.interval.ms: 5000
producer.enable.idempotence: true
producer.max.in.flight.requests.per.connection: 5
producer.batch.size: 262144
producer.linger.ms: 20
producer.compression.type: lz4
consumer.allow.auto.create.topics: false
consumer.metadata.max.age.ms: 5000
{{- end }}

{{/* The security of a worker's Kafka clients. Java reads a certificate and its key only from one file, or as values. */}}
{{- define "afdg.connectSecurity" -}}
{{- $tls := include "afdg.clientsUseTls" . }}
security.protocol: {{ if .Values.connect.tokenSecret }}SASL_{{ end }}{{ if $tls }}SSL{{ else }}PLAINTEXT{{ end }}
{{- if $tls }}
ssl.truststore.type: PEM
ssl.truststore.certificates: ${env:GRID_AUTHORITY}
{{- end }}
{{- if .Values.connect.tokenSecret }}
sasl.mechanism: PLAIN
sasl.jaas.config: >-
  org.apache.kafka.common.security.plain.PlainLoginModule required username="connect" password="${env:GRID_TOKEN}";
{{- else if $tls }}
ssl.keystore.type: PEM
ssl.keystore.certificate.chain: ${env:GRID_CERTIFICATE}
ssl.keystore.key: ${env:GRID_KEY}
{{- end }}
{{- end }}

{{- define "afdg.connectProperties" -}}
{{- $connect := include "afdg.connectValues" . | fromJson }}
{{- $own := dict "listeners" "http://:8083" "rest.advertised.host.name" "${env:WORKER_HOST}" "plugin.path" $connect.pluginPath
  "bootstrap.servers" (printf "%s-extension.%s.svc:9092" (include "afdg.fullname" .) .Release.Namespace) }}
{{- $properties := merge (include "afdg.connectDefaults" . | fromYaml) $own }}
{{- /* The clients of connectors don't inherit the worker's properties. */}}
{{- range $ofClients := list (include "afdg.connectSecurity" . | fromYaml) $connect.clientProperties }}
{{- range $name, $value := $ofClients }}
{{- range list "" "producer." "consumer." "admin." }}
{{- $_ := set $properties (print . $name) $value }}
{{- end }}
{{- end }}
{{- end }}
{{- range $name, $value := $connect.properties }}
{{- $_ := set $properties $name $value }}
{{- end }}
{{- /* Other extensions must not replace the authentication. */}}
{{- $extensions := get $properties "rest.extension.classes" | toString | nospace | splitList "," }}
{{- $extensions = prepend $extensions "org.apache.kafka.connect.rest.basic.auth.extension.BasicAuthSecurityRestExtension" }}
{{- $_ := set $properties "rest.extension.classes" ($extensions | compact | uniq | join ",") }}
{{- range $name, $value := $properties }}
{{- /* Helm would print large numbers with an exponent. */}}
{{- with kindIs "string" $value | ternary $value (toJson $value) }}
{{ $name }}={{ . | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end }}
{{- end }}

{{/* A script for bash that requests /health. With `httpGet` or curl, the token would be in the pod's specification or in
the arguments of a process. The script is not in the config map, which a rollback replaces under running pods. */}}
{{- define "afdg.connectProbe" -}}
set -e
token=$(printf %s "$REST_TOKEN")
credentials=$(printf connect:%s "$token" | base64)
exec 3<>/dev/tcp/127.0.0.1/8083
printf 'GET /health HTTP/1.0\r\nAuthorization: Basic %s\r\n\r\n' "${credentials//[[:space:]]}" >&3
read -r -t 14 _ status _ <&3
echo "/health: $status"
[ "$status" = 200 ]
{{- end }}

{{/* The files in /etc/connect.

The start script bypasses those of the images. Debezium's rewrites its own configuration folder, Apache Kafka's starts a
broker, and connect-distributed.sh logs to files. */}}
{{- define "afdg.config.connect" -}}
worker.properties: |
  {{- include "afdg.connectProperties" . | trim | nindent 2 }}
jaas.conf: |
  KafkaConnect {
    org.apache.kafka.connect.rest.basic.auth.extension.PropertyFileLoginModule required file="/tmp/rest-users";
  };
start.sh: |
  token=$(printf %s "$REST_TOKEN")
  case "$token" in "" | *[![:graph:]]* | *\\*)
    echo "the token for REST is empty, or has spaces or backslashes: correct its secret" >&2
    exit 1 ;;
  esac
  # Kafka admits everyone if this file is empty.
  (umask 077 && printf 'connect=%s\n' "$token" > /tmp/rest-users) || exit 1
  # Java reads this variable whichever command starts it. Later options take precedence.
  export JAVA_TOOL_OPTIONS="-Djava.security.auth.login.config=/etc/connect/jaas.conf $JAVA_TOOL_OPTIONS"
  # The arguments are connect.command.
  [ $# = 0 ] || exec "$@"
  case "$WORKER_HOST" in *:*) WORKER_HOST="[$WORKER_HOST]" ;; esac
  exec java -XX:MaxRAMPercentage=60 -XX:+ExitOnOutOfMemoryError -Djava.awt.headless=true \
    -Dlog4j.configuration=file:/etc/connect/log4j.properties \
    -Dlog4j2.configurationFile=/etc/connect/log4j2.properties \
    $KAFKA_OPTS -cp "${KAFKA_HOME:-/opt/kafka}/libs/*" \
    org.apache.kafka.connect.cli.ConnectDistributed /etc/connect/worker.properties
{{- $pattern := "%d{ISO8601} %p %X{connector.context}%m (%c)%n" }}
# For Kafka 3.
log4j.properties: |
  log4j.rootLogger=INFO, out
  log4j.appender.out=org.apache.log4j.ConsoleAppender
  log4j.appender.out.layout=org.apache.log4j.PatternLayout
  log4j.appender.out.layout.ConversionPattern={{ $pattern }}
# For Kafka 4.
log4j2.properties: |
  rootLogger.level=INFO
  rootLogger.appenderRef.out.ref=out
  appender.out.type=Console
  appender.out.name=out
  appender.out.layout.type=PatternLayout
  appender.out.layout.pattern={{ $pattern }}
{{- end }}
