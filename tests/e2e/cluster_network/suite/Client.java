import java.net.InetSocketAddress;
import java.net.Socket;

/** Prints the status line of a web server. Java connects an IPv6 socket to an IPv4-mapped address. */
public class Client {
    public static void main(String[] arguments) throws Exception {
        try (Socket socket = new Socket()) {
            socket.connect(new InetSocketAddress(arguments[0], 80), 10_000);
            socket.getOutputStream().write("GET / HTTP/1.0\r\n\r\n".getBytes());
            String response = new String(socket.getInputStream().readAllBytes());
            System.out.println(response.lines().findFirst().orElseThrow());
        }
    }
}
