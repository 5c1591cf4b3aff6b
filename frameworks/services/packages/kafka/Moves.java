import static java.util.stream.Collectors.toSet;

import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.AlterPartitionReassignmentsOptions;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.BrokerIdNotRegisteredException;

/** Moves replicas. A command starts the moves that are missing, and succeeds once it finds nothing to move. */
record Moves(Admin admin, Brokers brokers) {
  // Only the receivers are throttled, because the settings of a dead sender cannot be changed.
  private static final String THROTTLED_REPLICAS = "follower.replication.throttled.replicas";
  private static final String THROTTLED_RATE = "follower.replication.throttled.rate";

  /** An empty list selects all topics. A factor of 0 keeps the number of replicas. */
  void rebalance(List<String> topics, List<Integer> targets, int factor) throws Exception {
    var all = settledPartitions();
    var selected = select(all, topics);
    var racks = brokers.racks();
    racks.keySet().retainAll(targets);
    if (racks.size() < targets.size()) {
      throw new NotYet("of the brokers %s, only %s are running", targets, racks.keySet());
    }
    start(new Placement(racks, all).balance(selected, factor), factor > 0);
    unthrottle(all);
    brokers.electLeaders(selected);
  }

  void evacuate(int broker) throws Exception {
    var all = settledPartitions();
    var selected = all.stream().filter(partition -> partition.replicas().contains(broker)).toList();
    var racks = brokers.racks();
    racks.remove(broker);
    for (var partition : selected) {
      Brokers.requireRoom(partition, racks.keySet());
    }
    start(new Placement(racks, all).refill(selected), false);
    unthrottle(all);
  }

  /** Kafka would also unregister a broker that has received a new topic since its decommission. */
  void unregister(int broker) throws Exception {
    evacuate(broker);
    try {
      admin.unregisterBroker(broker).all().get();
    } catch (ExecutionException error) {
      if (!(error.getCause() instanceof BrokerIdNotRegisteredException)) {
        throw error;
      }
    }
  }

  private List<Partition> settledPartitions() throws Exception {
    var moving = admin.listPartitionReassignments().reassignments().get().keySet();
    if (!moving.isEmpty()) {
      throw new NotYet("%d partitions are moving, such as %s", moving.size(), moving.iterator().next());
    }
    return brokers.partitions();
  }

  private static List<Partition> select(List<Partition> all, List<String> topics) {
    var known = all.stream().map(Partition::topic).collect(toSet());
    for (var topic : topics) {
      if (!known.contains(topic)) {
        throw new IllegalArgumentException("the topic '%s' does not exist".formatted(topic));
      }
    }
    return all.stream().filter(partition -> topics.isEmpty() || topics.contains(partition.topic())).toList();
  }

  private void start(Map<Partition, List<Integer>> moves, boolean mayChangeFactor) throws Exception {
    if (moves.isEmpty()) {
      return;
    }
    throttle(moves);
    var request = new HashMap<TopicPartition, Optional<NewPartitionReassignment>>();
    moves.forEach((partition, replicas) -> request.put(partition.name(), Optional.of(new NewPartitionReassignment(replicas))));
    // Just after a move, a broker can still report the old replicas together with the new replicas.
    var options = new AlterPartitionReassignmentsOptions().allowReplicationFactorChange(mayChangeFactor);
    admin.alterPartitionReassignments(request, options).all().get();
    throw new NotYet("%d partitions have begun to move", moves.size());
  }

  private void throttle(Map<Partition, List<Integer>> moves) throws Exception {
    var rate = Long.toString(Long.parseLong(System.getenv("THROTTLE_MB")) << 20);
    var changes = new HashMap<ConfigResource, Collection<AlterConfigOp>>();
    var newReplicas = new HashMap<String, String>();
    moves.forEach((partition, replicas) -> {
      for (int broker : replicas) {
        if (!partition.replicas().contains(broker)) {
          changes.put(Brokers.broker(broker), change(THROTTLED_RATE, rate));
          newReplicas.merge(partition.topic(), partition.name().partition() + ":" + broker, (a, b) -> a + "," + b);
        }
      }
    });
    newReplicas.forEach((topic, list) -> changes.put(Brokers.topic(topic), change(THROTTLED_REPLICAS, list)));
    admin.incrementalAlterConfigs(changes).all().get();
  }

  /** Leaves the brokers' rates, which have no effect without throttled replicas. */
  private void unthrottle(List<Partition> partitions) throws Exception {
    var changes = new HashMap<ConfigResource, Collection<AlterConfigOp>>();
    brokers.topicSetting(partitions, THROTTLED_REPLICAS).forEach((topic, list) -> {
      if (!list.isEmpty()) {
        changes.put(Brokers.topic(topic), change(THROTTLED_REPLICAS, null));
      }
    });
    admin.incrementalAlterConfigs(changes).all().get();
  }

  private static List<AlterConfigOp> change(String setting, String value) {
    var type = value == null ? AlterConfigOp.OpType.DELETE : AlterConfigOp.OpType.SET;
    return List.of(new AlterConfigOp(new ConfigEntry(setting, value), type));
  }
}
