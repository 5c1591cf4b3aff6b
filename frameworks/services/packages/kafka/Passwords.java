import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.util.List;
import java.util.Map;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.NameCallback;
import javax.security.auth.callback.PasswordCallback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.plain.PlainAuthenticateCallback;

/**
 * Lets a server change its passwords without a restart. The server accepts each line of a file, and logs in to its
 * peers with the first line. Kafka's own handlers know only one password for each user.
 */
public final class Passwords implements AuthenticateCallbackHandler {
  private static final String USER = "admin";
  private static final Path FILE = Path.of(System.getenv("DATA"), "passwords");

  @Override
  public void handle(Callback[] callbacks) throws IOException, UnsupportedCallbackException {
    // Java's clients read their settings as Latin-1, and other clients as UTF-8.
    var text = Files.readString(FILE, ISO_8859_1) + Files.readString(FILE, UTF_8);
    var passwords = text.lines().filter(line -> !line.isEmpty()).toList();
    String claimedUser = null;
    for (var callback : callbacks) {
      if (callback instanceof NameCallback name) {
        claimedUser = name.getDefaultName();
        name.setName(USER);
      } else if (callback instanceof PasswordCallback outgoing) {
        outgoing.setPassword(passwords.get(0).toCharArray());
      } else if (callback instanceof PlainAuthenticateCallback incoming) {
        incoming.authenticated(USER.equals(claimedUser) && contains(passwords, incoming.password()));
      } else {
        throw new UnsupportedCallbackException(callback);
      }
    }
  }

  @Override
  public void configure(Map<String, ?> settings, String mechanism, List<AppConfigurationEntry> entries) {}

  @Override
  public void close() {}

  /** Compares in constant time. */
  private static boolean contains(List<String> passwords, char[] attempt) {
    var bytes = new String(attempt).getBytes(UTF_8);
    return passwords.stream().anyMatch(password -> MessageDigest.isEqual(bytes, password.getBytes(UTF_8)));
  }
}
