import java.util.List;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionInfo;

/** A partition with the ids of its brokers. The first replica is the preferred leader. */
record Partition(TopicPartition name, List<Integer> replicas, List<Integer> inSync) {
  Partition(String topic, TopicPartitionInfo info) {
    this(new TopicPartition(topic, info.partition()), ids(info.replicas()), ids(info.isr()));
  }

  String topic() {
    return name.topic();
  }

  private static List<Integer> ids(List<Node> brokers) {
    return brokers.stream().map(Node::id).toList();
  }
}
