import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.TopicPartition;

/** Checks that the other brokers can take the replicas of a broker. */
record Removal(Admin admin, Brokers brokers) {
  /** Highest usage of a volume that a removal may cause. */
  private static final int PERCENT_MAX = 90;

  void gate(int broker) throws Exception {
    brokers.gate(broker, "remove");
    requireSpace(broker, brokers.partitions(), PERCENT_MAX);
  }

  /** Is stricter than the gate, because an automatic removal must not weaken the cluster. */
  void requireSpare(int broker, int percentMax) throws Exception {
    var racks = brokers.racks();
    int racksBefore = Set.copyOf(racks.values()).size();
    racks.remove(broker);
    int racksAfter = Set.copyOf(racks.values()).size();
    var partitions = brokers.partitions();
    for (var partition : partitions) {
      Brokers.requireRoom(partition, racks.keySet());
      if (partition.inSync().size() < partition.replicas().size()) {
        throw new NotYet("%s has replicas that are not in sync", partition.name());
      }
      if (racksAfter < Math.min(racksBefore, partition.replicas().size())) {
        throw new NotYet("the topic %s needs the rack of broker %d", partition.topic(), broker);
      }
    }
    requireSpace(broker, partitions, percentMax);
  }

  /** Predicts the usage of the volumes after the moves of {@link Moves#evacuate}. */
  private void requireSpace(int broker, List<Partition> partitions, int percentMax) throws Exception {
    var racks = brokers.racks();
    var sizes = measure(racks.keySet());
    racks.remove(broker);
    var leaving = partitions.stream().filter(partition -> partition.replicas().contains(broker)).toList();
    var received = new HashMap<Integer, Long>();
    new Placement(racks, partitions).refill(leaving).forEach((partition, replicas) -> {
      for (int receiver : replicas) {
        if (!partition.replicas().contains(receiver)) {
          received.merge(receiver, sizes.byPartition().getOrDefault(partition.name(), 0L), Long::sum);
        }
      }
    });
    for (int receiver : received.keySet()) {
      long bytes = sizes.byBroker().getOrDefault(receiver, 0L) + received.get(receiver);
      long percent = (long) Math.ceil(100.0 * bytes / volumeBytes(receiver));
      if (percent > percentMax) {
        throw new NotYet(
            "the volume of broker %d would be %d %% full, but the limit is %d %%; raise the parameter disk, or delete data",
            receiver, percent, percentMax);
      }
    }
  }

  private Sizes measure(Set<Integer> running) throws Exception {
    var sizes = new Sizes(new HashMap<>(), new HashMap<>());
    admin.describeLogDirs(running).allDescriptions().get().forEach((broker, directories) -> {
      for (var directory : directories.values()) {
        directory.replicaInfos().forEach((partition, replica) -> {
          sizes.byBroker().merge(broker, replica.size(), Long::sum);
          sizes.byPartition().merge(partition, replica.size(), Long::max);
        });
      }
    });
    return sizes;
  }

  /** Kafka knows only the size of the whole file system. */
  private static long volumeBytes(int broker) throws NotYet {
    for (var volume : System.getenv("VOLUMES_MB").split(" ")) {
      var fields = volume.split("=");
      if (Integer.parseInt(fields[0]) == broker) {
        return Long.parseLong(fields[1]) << 20;
      }
    }
    throw new NotYet("the volume of broker %d has an unknown size", broker);
  }

  /** Numbers of bytes. A partition has the size of its largest replica. */
  private record Sizes(Map<Integer, Long> byBroker, Map<TopicPartition, Long> byPartition) {}
}
