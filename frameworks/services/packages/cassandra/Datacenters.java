import com.google.common.collect.Multimap;
import com.google.common.collect.Multimaps;
import java.time.Duration;
import java.util.Set;
import org.apache.cassandra.config.DatabaseDescriptor;
import org.apache.cassandra.db.SystemKeyspace;
import org.apache.cassandra.gms.Gossiper;
import org.apache.cassandra.locator.InetAddressAndPort;
import org.apache.cassandra.schema.Schema;
import org.apache.cassandra.service.StorageService;

/** The data centers of the ring. */
final class Datacenters {
  private static final Duration SCHEMA_TIMEOUT = Duration.ofMinutes(2);

  static String local() {
    return DatabaseDescriptor.getLocalDataCenter();
  }

  /** Returns the nodes that own tokens, by data center. */
  static Multimap<String, InetAddressAndPort> nodes() {
    var members = StorageService.instance.getTokenMetadata().getAllMembers();
    return Multimaps.index(members, DatabaseDescriptor.getEndpointSnitch()::getDatacenter);
  }

  /** Fails if this node would become the owner of existing data. */
  static void checkJoin() throws InterruptedException {
    if (SystemKeyspace.bootstrapComplete()) return;
    // Cassandra gives gossip the same time to report all nodes.
    Thread.sleep(StorageService.RING_DELAY_MILLIS);
    if (nodes().isEmpty() || !Schema.instance.waitUntilReady(SCHEMA_TIMEOUT)) {
      throw new IllegalStateException("could not read the ring's schema; check that the other data centers are reachable");
    }
    if (nodes().containsKey(local())) {
      throw new IllegalArgumentException(
          "the ring already has the data center " + local() + "; create the service again with another datacenter");
    }
    for (var keyspace : Schema.instance.distributedKeyspaces()) {
      if (!Replication.knowsDatacenters(keyspace)) {
        throw new IllegalArgumentException("the keyspace " + keyspace.name
            + " ignores data centers; delete this service, and give the keyspace NetworkTopologyStrategy first");
      }
    }
  }

  /** Removes the nodes first, because Cassandra alters no keyspace while a node is shut down. */
  static void forget(String datacenter, boolean loseData) {
    if (datacenter.equals(local())) throw new IllegalArgumentException(datacenter + " is this service's own data center");
    var nodes = nodes().get(datacenter);
    if (nodes.isEmpty() && !Replication.isReplicatedTo(datacenter)) {
      throw new IllegalArgumentException("the ring has no data center " + datacenter + "; it has " + nodes().keySet());
    }
    for (var keyspace : Schema.instance.distributedKeyspaces()) {
      if (!loseData && Replication.replicas(keyspace).keySet().equals(Set.of(datacenter))) {
        throw new IllegalArgumentException("the keyspace " + keyspace.name + " has replicas only in " + datacenter
            + "; cancel this plan and run replicate while that data center is up, or use --set lose_data=true");
      }
    }
    for (var node : nodes) {
      if (Gossiper.instance.getLiveMembers().contains(node)) {
        throw new IllegalArgumentException(
            "the node " + node.getHostAddressAndPort() + " of " + datacenter + " is up; delete its service first");
      }
    }
    for (var node : nodes) {
      StorageService.instance.removeNode(StorageService.instance.getTokenMetadata().getHostId(node).toString());
    }
    Replication.withdraw(datacenter);
  }
}
