import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import java.util.Map;
import javax.management.JMException;
import javax.management.ObjectName;
import javax.management.RuntimeMBeanException;
import javax.management.remote.JMXConnector;
import javax.management.remote.JMXConnectorFactory;
import javax.management.remote.JMXServiceURL;

/** Calls an operation of {@link AdminMBean} on this node, and prints the result. Each argument on stdin ends with NUL. */
final class Call {
  private static final int AGAIN = 75;

  public static void main(String[] operation) {
    try {
      System.out.println(invoke(operation[0]));
    } catch (RuntimeMBeanException error) {
      System.err.println(error.getCause().getMessage());
      System.exit(error.getCause() instanceof IllegalArgumentException ? 1 : AGAIN);
    } catch (IOException | JMException error) {
      System.err.println("could not call the server: " + error);
      System.exit(AGAIN);
    }
  }

  private static Object invoke(String operation) throws IOException, JMException {
    var input = new String(System.in.readAllBytes(), StandardCharsets.UTF_8);
    Object[] arguments = input.isEmpty() ? new Object[0] : input.substring(0, input.length() - 1).split("\0", -1);
    var types = Collections.nCopies(arguments.length, String.class.getName()).toArray(String[]::new);
    var login = Files.readString(Path.of(System.getenv("CONF"), "jmx.password")).strip().split(" ", 2);
    var url = new JMXServiceURL("service:jmx:rmi:///jndi/rmi://127.0.0.1:" + System.getenv("NODE_PORT_JMX") + "/jmxrmi");
    try (var connector = JMXConnectorFactory.connect(url, Map.of(JMXConnector.CREDENTIALS, login))) {
      return connector.getMBeanServerConnection().invoke(new ObjectName(AdminMBean.NAME), operation, arguments, types);
    }
  }
}
