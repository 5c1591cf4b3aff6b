/**
 * Idempotent operations that nodetool lacks. They run inside the server, so they need neither an account nor the port
 * for clients. An IllegalArgumentException is permanent; after any other exception the caller tries again.
 */
public interface AdminMBean {
  String NAME = "mezzo:type=Admin";

  /** Creates this data center's superuser as a copy of `cassandra`, unless the account exists. */
  void copyAccount();

  /** Creates this data center's superuser, or changes its password. */
  void changePassword(String password) throws InterruptedException;

  /** Gives the system keyspaces a replica on each of up to three nodes of this data center. */
  void replicateSystemKeyspaces();

  /** Adds this data center to the keyspaces `NAME,NAME` or `*`. Returns whether the ring has other data centers. */
  boolean replicateKeyspaces(String names);

  /** Copies this node's data from the other data centers. */
  void rebuild();

  /** Repairs this node's share of its data center's ranges, with the replicas of all data centers. */
  void repairShare();

  /** Removes the dead nodes and the replicas of another data center, and last replicas only if `loseData` is "true". */
  void forget(String datacenter, String loseData);
}
