import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.cassandra.config.DatabaseDescriptor;
import org.apache.cassandra.db.Keyspace;
import org.apache.cassandra.repair.messages.RepairOption;
import org.apache.cassandra.schema.Schema;
import org.apache.cassandra.service.StorageService;
import org.apache.cassandra.utils.progress.ProgressEvent;
import org.apache.cassandra.utils.progress.ProgressEventType;
import org.apache.cassandra.utils.progress.ProgressListener;

/** Moves data between data centers. */
final class Transfers {
  static void rebuild() {
    // Without a value, a second attempt fails instead of skipping the ranges that are complete.
    System.setProperty("cassandra.reset_bootstrap_progress", "false");
    for (var keyspace : Schema.instance.distributedKeyspaces()) {
      var replicas = Replication.replicas(keyspace);
      if (replicas.size() > 1 && replicas.containsKey(Datacenters.local())) {
        StorageService.instance.rebuild(null, keyspace.name, null, null, /* excludeLocalDatacenterNodes= */ true);
      }
    }
  }

  /** The ranges of `nodetool repair --partitioner-range` would cover the data only together with the other services. */
  static void repairShare() {
    for (var keyspace : Schema.instance.distributedKeyspaces().names()) {
      var ranges = StorageService.instance.getPrimaryRangesWithinDC(keyspace);
      var replicas = Keyspace.open(keyspace).getReplicationStrategy().getReplicationFactor().allReplicas;
      if (ranges.isEmpty() || replicas < 2) continue;
      var options = RepairOption.parse(Map.of(RepairOption.PARALLELISM_KEY, "parallel"), DatabaseDescriptor.getPartitioner());
      options.getRanges().addAll(ranges);
      repair(keyspace, options);
    }
  }

  private static void repair(String keyspace, RepairOption options) {
    var end = new CompletableFuture<ProgressEvent>();
    ProgressListener listener = (tag, event) -> {
      switch (event.getType()) {
        case SUCCESS, ERROR, ABORT, COMPLETE -> end.complete(event);
        default -> {}
      }
    };
    StorageService.instance.repair(keyspace, options, List.of(listener));
    if (end.join().getType() != ProgressEventType.SUCCESS) {
      throw new IllegalStateException("could not repair " + keyspace + ": " + end.join().getMessage());
    }
  }
}
