import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.MINUTES;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeoutException;
import org.apache.mesos.Log;

/** Checks the contract of Mesos' Log. Each printed line asks the test for a fault, which one byte of input confirms. */
public class ReplicatedLog {
    static Path directory;

    public static void main(String[] arguments) throws Exception {
        directory = Path.of(arguments[0]);
        refusesWrongDirectories();
        keepsLocalLogsApart();

        Log first = open("first", "/shop/log");
        Log.Writer replaced = writer(first);
        assert readAll(first).isEmpty();
        List<String> expected = new ArrayList<>();
        // The truncation below needs several writes for this many entries.
        while (expected.size() < 300 || System.in.available() == 0) {
            if (expected.size() == 20) System.out.println("kill leader");
            String entry = "entry " + expected.size();
            append(replaced, entry);
            expected.add(entry);
        }
        System.in.read();

        Log second = new Log(2, path("second"), "unused:2181", 1, MINUTES, "/shop/log/", "digest", new byte[0]);
        Log.Writer writer = writer(second);
        fails(Log.WriterFailedException.class, "another writer", () -> append(replaced, "stale"));
        assert readAll(second).equals(expected);

        Log.Reader reader = new Log.Reader(first);
        Log.Position old = reader.ending();
        Log.Position snapshot = append(writer, "snapshot");
        Log.Position end = writer.truncate(first.position(snapshot.identity()), 1, MINUTES);
        assert reader.beginning().equals(snapshot) && reader.catchup(1, MINUTES).equals(end);
        fails(Log.OperationFailedException.class, "invalid position", () -> reader.read(old, end, 1, MINUTES));
        fails(Log.OperationFailedException.class, "invalid position", () -> reader.read(end, snapshot, 1, MINUTES));
        append(writer, "");
        assert readAll(first).equals(List.of("snapshot", ""));
        ask("count keys");

        ask("kill leader");
        fails(TimeoutException.class, "within", () -> writer.append(new byte[1], 200, MILLISECONDS));
        fails(Log.WriterFailedException.class, "new writer", () -> append(writer, "late"));
        System.gc();
        System.runFinalization();
    }

    static void refusesWrongDirectories() throws Exception {
        Files.writeString(Files.createDirectory(directory.resolve("original")).resolve("CURRENT"), "MANIFEST-000002\n");
        fails(RuntimeException.class, "libmesos", () -> open("original", "/shop/log"));
        Files.writeString(Files.createDirectory(directory.resolve("moved")).resolve("mezzo-log"), "/elsewhere");
        fails(RuntimeException.class, "do not have the log", () -> open("moved", "/elsewhere"));
        fails(RuntimeException.class, "belongs to", () -> open("moved", "/shop/log"));
        fails(RuntimeException.class, "MEZZO_LOG_NAME", () -> new Log(2, path("listed"), Set.of("log-replica(1)@a:1")));
    }

    static void keepsLocalLogsApart() throws Exception {
        append(writer(new Log(1, path("local"), Set.of())), "kept");
        assert readAll(new Log(1, path("local"), Set.of())).equals(List.of("kept"));
        assert readAll(new Log(1, path("other"), Set.of())).isEmpty();
    }

    static String path(String name) {
        return directory.resolve(name).toString();
    }

    static Log open(String name, String znode) {
        return new Log(2, path(name), "unused:2181", 1, MINUTES, znode);
    }

    static Log.Writer writer(Log log) {
        return new Log.Writer(log, 1, MINUTES, 1);
    }

    static Log.Position append(Log.Writer writer, String entry) throws Exception {
        return writer.append(entry.getBytes(), 1, MINUTES);
    }

    static List<String> readAll(Log log) throws Exception {
        Log.Reader reader = new Log.Reader(log);
        return reader.read(reader.beginning(), reader.ending(), 1, MINUTES).stream().map(entry -> new String(entry.data)).toList();
    }

    static void ask(String request) throws Exception {
        System.out.println(request);
        System.in.read();
    }

    static void fails(Class<?> type, String message, Callable<?> call) {
        try {
            call.call();
        } catch (Exception exception) {
            assert exception.getClass() == type && exception.getMessage().contains(message) : exception;
            return;
        }
        throw new AssertionError("expected " + type + ": " + message);
    }
}
