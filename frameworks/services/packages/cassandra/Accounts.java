import static org.apache.cassandra.db.ConsistencyLevel.LOCAL_QUORUM;

import org.apache.cassandra.config.DatabaseDescriptor;
import org.apache.cassandra.cql3.QueryProcessor;
import org.mindrot.jbcrypt.BCrypt;

/**
 * The superusers. A login as `cassandra` needs a quorum of the whole ring, so each data center has its own superuser.
 * The account `cassandra` follows the password of the superuser that has the same salted hash.
 */
final class Accounts {
  private static final int CACHE_WAIT_MS_MAX = 60_000;
  private static final String DEFAULT = "cassandra";
  private static final String UPDATE =
      "UPDATE system_auth.roles SET is_superuser = true, can_login = true, salted_hash = ? WHERE role = ?";

  /** Creates both accounts on the only node of a new ring. */
  static void initialize(String password) {
    var hash = BCrypt.hashpw(password, BCrypt.gensalt());
    QueryProcessor.executeInternal(UPDATE, hash, DEFAULT);
    QueryProcessor.executeInternal(UPDATE, hash, local());
  }

  /** Ignores the parameter `password`, which an operator may have revoked with CQL. */
  static void copyDefault() {
    var hash = hashOf(DEFAULT);
    if (hash != null && hashOf(local()) == null) QueryProcessor.execute(UPDATE, LOCAL_QUORUM, hash, local());
  }

  /** Works while other data centers are cut off, unlike ALTER ROLE. */
  static void changePassword(String password) throws InterruptedException {
    var old = hashOf(local());
    var hash = BCrypt.hashpw(password, BCrypt.gensalt());
    if (old != null && old.equals(hashOf(DEFAULT))) {
      var batch = "BEGIN BATCH " + UPDATE + "; " + UPDATE + "; APPLY BATCH";
      QueryProcessor.execute(batch, LOCAL_QUORUM, hash, local(), hash, DEFAULT);
    } else {
      QueryProcessor.execute(UPDATE, LOCAL_QUORUM, hash, local());
    }
    // A node refuses the new password until its cached hash expires.
    Thread.sleep(Math.min(DatabaseDescriptor.getCredentialsValidity(), CACHE_WAIT_MS_MAX));
  }

  private static String local() {
    return DEFAULT + "_" + Datacenters.local();
  }

  /** Returns null unless the role is a superuser that can log in. */
  private static String hashOf(String role) {
    for (var row : QueryProcessor.execute("SELECT * FROM system_auth.roles WHERE role = ?", LOCAL_QUORUM, role)) {
      if (row.has("salted_hash") && row.getBoolean("is_superuser") && row.getBoolean("can_login")) {
        return row.getString("salted_hash");
      }
    }
    return null;
  }
}
