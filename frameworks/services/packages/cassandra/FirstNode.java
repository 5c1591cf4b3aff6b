import org.apache.cassandra.cql3.QueryProcessor;
import org.apache.cassandra.service.CassandraDaemon;
import org.apache.cassandra.service.StorageService;
import org.mindrot.jbcrypt.BCrypt;

/** Starts a new ring, and replaces the superuser's well-known password before the port for clients opens. */
final class FirstNode {
  public static void main(String[] arguments) {
    System.setProperty("cassandra.start_native_transport", "false");
    CassandraDaemon.main(arguments);
    QueryProcessor.executeInternal(
        "UPDATE system_auth.roles SET is_superuser = true, can_login = true, salted_hash = ? WHERE role = 'cassandra'",
        BCrypt.hashpw(System.getenv("PASSWORD"), BCrypt.gensalt()));
    StorageService.instance.startNativeTransport();
  }
}
