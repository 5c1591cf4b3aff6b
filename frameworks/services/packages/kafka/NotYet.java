/** The reason why a command has to wait. */
final class NotYet extends Exception {
  NotYet(String format, Object... values) {
    super(format.formatted(values));
  }
}
