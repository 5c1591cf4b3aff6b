import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.cassandra.cql3.QueryProcessor;
import org.apache.cassandra.db.ConsistencyLevel;
import org.apache.cassandra.locator.NetworkTopologyStrategy;
import org.apache.cassandra.locator.ReplicationFactor;
import org.apache.cassandra.schema.KeyspaceMetadata;
import org.apache.cassandra.schema.Schema;
import org.apache.cassandra.schema.SchemaConstants;
import org.apache.cassandra.service.StorageProxy;

/** Changes the number of replicas that keyspaces have in a data center. */
final class Replication {
  private static final int SYSTEM_REPLICAS = 3;

  static boolean knowsDatacenters(KeyspaceMetadata keyspace) {
    return keyspace.params.replication.klass == NetworkTopologyStrategy.class;
  }

  /** Returns the number of replicas in each data center that has some. */
  static Map<String, Integer> replicas(KeyspaceMetadata keyspace) {
    var replicas = new TreeMap<String, Integer>();
    if (!knowsDatacenters(keyspace)) return replicas;
    for (var option : keyspace.params.replication.options.entrySet()) {
      var count = ReplicationFactor.fromString(option.getValue()).allReplicas;
      if (count > 0) replicas.put(option.getKey(), count);
    }
    return replicas;
  }

  static boolean isReplicatedTo(String datacenter) {
    return Schema.instance.distributedKeyspaces().stream().anyMatch(keyspace -> replicas(keyspace).containsKey(datacenter));
  }

  static void extendSystemKeyspaces() {
    var wanted = Math.min(SYSTEM_REPLICAS, localNodes());
    for (var name : SchemaConstants.REPLICATED_SYSTEM_KEYSPACE_NAMES) {
      var replicas = replicas(Schema.instance.getKeyspaceMetadata(name));
      if (replicas.getOrDefault(Datacenters.local(), 0) >= wanted) continue;
      replicas.put(Datacenters.local(), wanted);
      alter(name, replicas);
    }
  }

  /** Gives each keyspace as many replicas as it has in another data center, but at most one on each node. */
  static void extendUserKeyspaces(String names) {
    for (var keyspace : select(names)) {
      var replicas = replicas(keyspace);
      if (replicas.isEmpty() || replicas.containsKey(Datacenters.local())) continue;
      replicas.put(Datacenters.local(), Math.min(Collections.max(replicas.values()), localNodes()));
      alter(keyspace.name, replicas);
    }
    // A node with the old schema does not forward writes to this data center.
    if (StorageProxy.describeSchemaVersions(true).size() > 1) {
      throw new IllegalStateException("some nodes of the ring are down, or do not have the new schema yet");
    }
  }

  static void withdraw(String datacenter) {
    for (var keyspace : Schema.instance.distributedKeyspaces()) {
      var replicas = replicas(keyspace);
      if (replicas.remove(datacenter) != null) alter(keyspace.name, replicas);
    }
  }

  private static Iterable<KeyspaceMetadata> select(String names) {
    if (names.equals("*")) return Schema.instance.distributedKeyspaces();
    List<KeyspaceMetadata> keyspaces = new ArrayList<>();
    for (var name : names.split(",")) {
      if (name.isBlank()) continue;
      var keyspace = Schema.instance.getKeyspaceMetadata(name.strip());
      if (keyspace == null) {
        throw new IllegalArgumentException("the keyspace " + name + " does not exist; correct the parameter keyspaces");
      }
      keyspaces.add(keyspace);
    }
    return keyspaces;
  }

  private static int localNodes() {
    return Datacenters.nodes().get(Datacenters.local()).size();
  }

  private static void alter(String keyspace, Map<String, Integer> replicas) {
    // Cassandra requires that system_auth names all data centers, and that no list is empty.
    if (keyspace.equals(SchemaConstants.AUTH_KEYSPACE_NAME) || replicas.isEmpty()) {
      for (var datacenter : Datacenters.nodes().keySet()) replicas.putIfAbsent(datacenter, 0);
    }
    var options = new StringBuilder("'class': 'NetworkTopologyStrategy'");
    for (var entry : replicas.entrySet()) {
      options.append(", '%s': %s".formatted(entry.getKey().replace("'", "''"), entry.getValue()));
    }
    QueryProcessor.process("ALTER KEYSPACE \"%s\" WITH replication = {%s}".formatted(keyspace, options), ConsistencyLevel.ONE);
  }
}
