#!/bin/bash
# Runs Kafka without Mezzo in the working directory, with the jars and settings of the package's profile `dev`.
set -euo pipefail

CLASSPATH=$PACKAGE$(sed -n "s|^file .* maven:|:$MIRROR/|p" "$PACKAGE/software.lock" | tr -d '\n')
JAVA=(java -cp "$CLASSPATH" -XX:-UsePerfData -XX:+UseSerialGC -XX:TieredStopAtLevel=1)
LOGIN='org.apache.kafka.common.security.plain.PlainLoginModule required username=admin password=benchmark user_admin=benchmark;'
# A server's id is its port.
CONTROLLER=19090

settings() {
  local role=$1 port=$2 heap=$3
  cat <<END
node.id=$port
process.roles=$role
log.dirs=$port
listeners=${role^^}://127.0.0.1:$port
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=127.0.0.1:$CONTROLLER
inter.broker.listener.name=BROKER
listener.security.protocol.map=BROKER:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
listener.name.broker.plain.sasl.jaas.config=$LOGIN
listener.name.controller.plain.sasl.jaas.config=$LOGIN
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.controller.protocol=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
default.replication.factor=3
min.insync.replicas=2
num.partitions=3
metadata.max.idle.interval.ms=5000
log.cleaner.dedupe.buffer.size=$((${heap%m} * 65536))
initial.broker.registration.timeout.ms=300000
END
  [[ $role != broker ]] || echo controller.quorum.election.timeout.ms=300000
}

serve() {
  local role=$1 port=$2 heap=$3 quorum=$4
  settings "$role" "$port" "$heap" >"$port.properties"
  exec >"$port.log"
  "${JAVA[@]}" -Xmx96m -Dlog4j2.loggerContextFactory=org.apache.logging.log4j.simple.SimpleLoggerContextFactory \
    kafka.tools.StorageTool format --config "$port.properties" --cluster-id benchmark "$quorum"
  exec "${JAVA[@]}" "-Xmx$heap" kafka.Kafka "$port.properties"
}

# Gives one half of the CPUs to this script, and the other half to the brokers $1. On shared CPUs, the producer's speed
# depends on whether it is in the brokers' cgroup.
divide_cpus() {
  local address cpus
  read -ra cpus < <(python3 -c 'import os; print(*sorted(os.sched_getaffinity(0)))')
  local IFS=, count=${#cpus[@]}
  for address in $1; do
    [[ $(ss --tcp --listening --processes src "$address") =~ pid=([0-9]+) ]]
    taskset --all-tasks --pid --cpu-list "${cpus[*]:count / 2}" "${BASH_REMATCH[1]}"
  done
  taskset --pid --cpu-list "${cpus[*]:0:(count + 1) / 2}" $$
}

# Writes $1 records to the brokers $2, and prints the records per second.
produce() {
  divide_cpus "$2" >/dev/null
  printf '%s\n' acks=all batch.size=131072 security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN \
    "sasl.jaas.config=$LOGIN" >producer.properties
  "${JAVA[@]}" -Xmx256m org.apache.kafka.tools.ProducerPerformance --bootstrap-server "$2" --topic records \
    --num-records "$1" --record-size 1000 --throughput -1 --command-config producer.properties |
    sed -n "s|^$1 records sent, \([0-9.]*\) records/sec.*99th.*|\1|p"
}

# Starts $1 brokers with the heap $2, and prints the milliseconds until all are ready.
start() {
  local ports port begin
  ports=$(seq $((CONTROLLER + 1)) $((CONTROLLER + $1)))
  begin=$(date +%s%3N)
  trap 'kill -KILL $(jobs -p); wait' EXIT
  serve controller "$CONTROLLER" 96m --standalone &
  for port in $ports; do
    serve broker "$port" "$2" --no-initial-controllers &
  done
  for port in $ports; do
    until : 2>/dev/null <>"/dev/tcp/127.0.0.1/$port"; do
      ((SECONDS < 280)) || { tail ./*.log >&2 && exit 1; }
      sleep 0.1
    done
  done
  echo $(($(date +%s%3N) - begin))
}

start_and_produce() {
  start 3 256m >/dev/null
  produce "$1" "$(seq --format 127.0.0.1:%g --separator , $((CONTROLLER + 1)) $((CONTROLLER + 3)))"
}

"$@"
