import static java.util.Comparator.comparing;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;

/**
 * Chooses the brokers of partitions. A replica stays unless another broker is strictly better. So the search ends, and
 * finds nothing to move in its own result.
 */
final class Placement {
  /** The usable brokers. */
  private final Map<Integer, String> racks;

  private final Map<Partition, List<Integer>> assignment = new HashMap<>();
  private final Load replicas = new Load();
  private final Load leaders = new Load();

  Placement(Map<Integer, String> racks, List<Partition> all) {
    this.racks = racks;
    for (var partition : all) {
      assignment.put(partition, partition.replicas());
      count(partition, 1);
    }
  }

  /** Returns the moves that spread the partitions over the racks first, and then over the brokers. */
  Map<Partition, List<Integer>> balance(List<Partition> partitions, int factor) {
    return settle(partitions, partition -> choose(partition, List.of(), factor > 0 ? factor : partition.replicas().size()));
  }

  /** Returns the moves that replace only the replicas on unusable brokers. */
  Map<Partition, List<Integer>> refill(List<Partition> partitions) {
    return settle(partitions, partition -> {
      var kept = partition.replicas().stream().filter(racks::containsKey).toList();
      return choose(partition, kept, partition.replicas().size());
    });
  }

  private Map<Partition, List<Integer>> settle(List<Partition> partitions, Function<Partition, List<Integer>> choice) {
    boolean hasChanged;
    do {
      hasChanged = false;
      for (var partition : partitions) {
        count(partition, -1);
        var chosen = choice.apply(partition);
        hasChanged |= !chosen.equals(assignment.put(partition, chosen));
        count(partition, 1);
      }
    } while (hasChanged);
    var moves = new HashMap<>(assignment);
    moves.entrySet().removeIf(move -> move.getValue().equals(move.getKey().replicas()));
    return moves;
  }

  private List<Integer> choose(Partition partition, List<Integer> kept, int factor) {
    if (factor > racks.size()) {
      throw new IllegalArgumentException(
          "%d replicas of the topic %s do not fit on the brokers %s".formatted(factor, partition.topic(), racks.keySet()));
    }
    var current = assignment.get(partition);
    var chosen = new ArrayList<>(kept);
    Comparator<Integer> currentFirst = comparing(broker -> current.contains(broker) ? current.indexOf(broker) : current.size());
    Comparator<Integer> newRackFirst = comparing(broker -> chosen.stream().map(racks::get).filter(racks.get(broker)::equals).count());
    var bestFirst = newRackFirst.thenComparing(replicas.lightestFirst(partition.topic())).thenComparing(currentFirst);
    while (chosen.size() < factor) {
      chosen.add(racks.keySet().stream().filter(broker -> !chosen.contains(broker)).min(bestFirst).orElseThrow());
    }
    chosen.sort(currentFirst);
    var leader = Collections.min(chosen, leaders.lightestFirst(partition.topic()).thenComparing(currentFirst));
    Collections.swap(chosen, 0, chosen.indexOf(leader));
    return chosen;
  }

  private void count(Partition partition, int change) {
    var brokers = assignment.get(partition);
    brokers.forEach(broker -> replicas.add(partition.topic(), broker, change));
    leaders.add(partition.topic(), brokers.get(0), change);
  }

  /** Numbers of partitions by broker. Each topic is spread by itself, because topics differ in size and traffic. */
  private static final class Load {
    private final Map<String, Map<Integer, Integer>> byTopic = new HashMap<>();
    private final Map<Integer, Integer> total = new HashMap<>();

    void add(String topic, int broker, int change) {
      byTopic.computeIfAbsent(topic, unused -> new HashMap<>()).merge(broker, change, Integer::sum);
      total.merge(broker, change, Integer::sum);
    }

    Comparator<Integer> lightestFirst(String topic) {
      Comparator<Integer> inTopic = comparing(broker -> byTopic.get(topic).getOrDefault(broker, 0));
      return inTopic.thenComparing(broker -> total.getOrDefault(broker, 0));
    }
  }
}
