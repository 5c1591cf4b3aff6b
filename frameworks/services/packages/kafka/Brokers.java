import static java.util.stream.Collectors.toMap;
import static java.util.stream.Collectors.toSet;

import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.config.ConfigResource;

/** Checks of the brokers and their partitions. */
record Brokers(Admin admin) {
  void gate(int broker, String operation) throws Exception {
    var peers = racks().keySet();
    peers.remove(broker);
    // Every peer must answer, because a dead broker counts as in sync until its session expires.
    admin.describeConfigs(peers.stream().map(Brokers::broker).toList()).all().get();
    var partitions = partitionsOf(broker);
    var minimums = topicSetting(partitions, "min.insync.replicas");
    for (var partition : partitions) {
      long copies = partition.inSync().stream().filter(peers::contains).count();
      boolean isInSync = partition.inSync().contains(broker);
      if (operation.equals("remove")) {
        requireRoom(partition, peers);
        requireCopies(partition, copies, isInSync ? 0 : 1);
      } else {
        requireCopies(partition, copies, operation.equals("replace") ? 1 : 0);
        requireCopies(partition, copies, isInSync ? attainable(partition, minimums.get(partition.topic())) : 0);
      }
    }
  }

  /** Waits until the broker has caught up, and gives it back the partitions that it should lead. */
  void restoreLeaders(int broker) throws Exception {
    var partitions = partitionsOf(broker);
    var behind = partitions.stream().filter(partition -> !partition.inSync().contains(broker)).toList();
    if (!behind.isEmpty()) {
      throw new NotYet("%d partitions are catching up, such as %s", behind.size(), behind.get(0).name());
    }
    electLeaders(partitions);
  }

  /** Ignores failed elections, because the controllers repeat them every few minutes. */
  void electLeaders(List<Partition> partitions) throws Exception {
    admin.electLeaders(ElectionType.PREFERRED, partitions.stream().map(Partition::name).collect(toSet())).partitions().get();
  }

  /** Returns the rack of each running broker. */
  Map<Integer, String> racks() throws Exception {
    var racks = new TreeMap<Integer, String>();
    admin.describeCluster().nodes().get().forEach(node -> racks.put(node.id(), Objects.toString(node.rack())));
    return racks;
  }

  List<Partition> partitions() throws Exception {
    var topics = admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
    return admin.describeTopics(topics).allTopicNames().get().values().stream()
        .flatMap(topic -> topic.partitions().stream().map(info -> new Partition(topic.name(), info)))
        .sorted(Comparator.comparing(Partition::topic))
        .toList();
  }

  /** Returns the value of a setting for each topic of the partitions. */
  Map<String, String> topicSetting(List<Partition> partitions, String setting) throws Exception {
    var topics = partitions.stream().map(partition -> topic(partition.topic())).collect(toSet());
    return admin.describeConfigs(topics).all().get().entrySet().stream()
        .collect(toMap(entry -> entry.getKey().name(), entry -> entry.getValue().get(setting).value()));
  }

  static ConfigResource broker(int id) {
    return new ConfigResource(ConfigResource.Type.BROKER, Integer.toString(id));
  }

  static ConfigResource topic(String name) {
    return new ConfigResource(ConfigResource.Type.TOPIC, name);
  }

  static void requireRoom(Partition partition, Set<Integer> brokers) throws NotYet {
    if (partition.replicas().size() > brokers.size()) {
      throw new NotYet(
          "the topic %s needs %d brokers, but only %d would remain; add a broker, or rebalance with fewer replicas",
          partition.topic(), partition.replicas().size(), brokers.size());
    }
  }

  private static void requireCopies(Partition partition, long copies, int needed) throws NotYet {
    if (copies < needed) {
      throw new NotYet("%s needs %d in-sync replicas on other brokers, but has %d", partition.name(), needed, copies);
    }
  }

  /** Lowers the minimum of a partition that has no spare replica, because it would block every restart. */
  private static int attainable(Partition partition, String minimum) {
    int wanted = Integer.parseInt(minimum);
    int others = partition.replicas().size() - 1;
    if (others < wanted) {
      System.out.printf("warning: %s has too few replicas to accept writes during the stop%n", partition.name());
    }
    return Math.min(wanted, others);
  }

  private List<Partition> partitionsOf(int broker) throws Exception {
    return partitions().stream().filter(partition -> partition.replicas().contains(broker)).toList();
  }
}
