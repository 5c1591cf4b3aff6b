import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.utils.Utils;

/** The gates and hooks of the package. Each command reads all state from Kafka, so it can be repeated at any time. */
final class Main {
  /** Time for which a command is repeated in this process, which is cheaper than starting Java again. */
  private static final Duration PATIENCE = Duration.ofSeconds(15);

  private static final int EXIT_AGAIN = 75;

  private interface Command {
    void run() throws Exception;
  }

  public static void main(String[] args) throws Exception {
    try {
      repeat(parse(args));
    } catch (IllegalArgumentException error) {
      exit(1, error.getMessage());
    } catch (NotYet reason) {
      exit(EXIT_AGAIN, reason.getMessage());
    } catch (ExecutionException error) {
      exit(EXIT_AGAIN, "a request to Kafka failed: " + error.getCause());
    }
  }

  private static Command parse(String[] args) throws Exception {
    var isForQuorum = List.of("quorum-gate", "await-voter").contains(args[0]);
    var admin = isForQuorum ? connect("bootstrap.controllers", "CONTROLLERS") : connect("bootstrap.servers", "BROKER");
    var quorum = new Quorum(admin);
    var brokers = new Brokers(admin);
    var moves = new Moves(admin, brokers);
    var removal = new Removal(admin, brokers);
    return switch (args[0]) {
      case "quorum-gate" -> () -> quorum.gate(Integer.parseInt(args[1]));
      case "await-voter" -> () -> quorum.awaitVoter(args[1]);
      case "gate" -> () -> brokers.gate(Integer.parseInt(args[1]), System.getenv("OPERATION"));
      case "removal-gate" -> () -> removal.gate(Integer.parseInt(args[1]));
      case "require-spare" -> () -> removal.requireSpare(Integer.parseInt(args[1]), Integer.parseInt(args[2]));
      case "restore-leaders" -> () -> brokers.restoreLeaders(Integer.parseInt(args[1]));
      case "evacuate" -> () -> moves.evacuate(Integer.parseInt(args[1]));
      case "unregister" -> () -> moves.unregister(Integer.parseInt(args[1]));
      case "rebalance" -> () -> moves.rebalance(split(args[1]), brokerIds(args[2]), Integer.parseInt(args[3]));
      default -> throw new IllegalArgumentException("unknown command " + args[0]);
    };
  }

  private static void repeat(Command command) throws Exception {
    var deadline = Instant.now().plus(PATIENCE);
    while (true) {
      try {
        command.run();
        return;
      } catch (NotYet | ExecutionException error) {
        if (Instant.now().isAfter(deadline)) {
          throw error;
        }
        Thread.sleep(1000);
      }
    }
  }

  private static Admin connect(String setting, String variable) throws Exception {
    var settings = Utils.loadProps(System.getenv("CONF") + "/login.properties");
    settings.put(setting, System.getenv(variable));
    settings.put("security.protocol", "SASL_PLAINTEXT");
    settings.put("socket.connection.setup.timeout.ms", "3000");
    return Admin.create(settings);
  }

  private static List<Integer> brokerIds(String list) {
    var known = split(System.getenv("BROKER_IDS"));
    if (!known.containsAll(split(list))) {
      throw new IllegalArgumentException("invalid brokers '%s': the ids are %s".formatted(list, known));
    }
    return split(list).stream().map(Integer::valueOf).toList();
  }

  private static List<String> split(String list) {
    return Arrays.stream(list.split(",")).map(String::strip).filter(word -> !word.isEmpty()).distinct().toList();
  }

  private static void exit(int code, String message) {
    System.err.println(message);
    System.exit(code);
  }
}
