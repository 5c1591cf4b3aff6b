import java.lang.management.ManagementFactory;
import javax.management.ObjectName;
import org.apache.cassandra.service.CassandraDaemon;
import org.apache.cassandra.service.StorageService;

/** Starts Cassandra with the operations of {@link AdminMBean}. The argument tells the first node of a service what to create. */
final class Server {
  public static void main(String[] arguments) throws Exception {
    ManagementFactory.getPlatformMBeanServer().registerMBean(new Admin(), new ObjectName(AdminMBean.NAME));
    try {
      switch (arguments[0]) {
        case "ring" -> createRing();
        case "datacenter" -> createDatacenter();
        default -> CassandraDaemon.main(new String[0]);
      }
    } catch (Exception error) {
      error.printStackTrace();
      System.err.println("ERROR " + error.getMessage());
      // Cassandra's threads would keep the process alive, and its shutdown would bury the message.
      Runtime.getRuntime().halt(1);
    }
  }

  /** Replaces the superuser's well-known password before the port for clients opens. */
  private static void createRing() {
    startWithoutClients();
    Accounts.initialize(System.getenv("PASSWORD"));
    StorageService.instance.startNativeTransport();
  }

  /** Inspects the ring before it takes tokens. The node then owns no data, so it copies nothing. */
  private static void createDatacenter() throws Exception {
    System.setProperty("cassandra.join_ring", "false");
    System.setProperty("cassandra.auto_bootstrap", "false");
    startWithoutClients();
    Datacenters.checkJoin();
    StorageService.instance.joinRing();
    StorageService.instance.startNativeTransport();
  }

  private static void startWithoutClients() {
    System.setProperty("cassandra.start_native_transport", "false");
    CassandraDaemon.main(new String[0]);
  }
}
