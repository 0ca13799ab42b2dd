package recipes;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.joining;

import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import org.kie.api.conf.EventProcessingOption;
import org.kie.api.io.ResourceType;
import org.kie.api.runtime.KieSession;
import org.kie.internal.utils.KieHelper;

/** Keeps a ledger of payments, and marks those of a card that pays twice within five seconds. */
public class Fraud {
    static final String RULES = """
        import recipes.Fraud.Payment
        declare Payment @role(event) @timestamp(time) end
        rule velocity when
            $payment: Payment() over window:time(5s)
            exists Payment(this != $payment, card == $payment.card) over window:time(5s)
        then
            $payment.verdict = "suspicious";
        end
        """;

    public static class Payment {
        public String id = UUID.randomUUID().toString();
        public long time = System.currentTimeMillis();
        public String verdict = "approved";
        public String card;

        static Payment parse(String line) {
            var fields = line.split(" ", 4);
            var payment = new Payment();
            payment.id = fields[0];
            payment.time = Long.parseLong(fields[1]);
            payment.verdict = fields[2];
            payment.card = fields[3];
            return payment;
        }

        @Override
        public String toString() {
            return id + " " + time + " " + verdict + " " + card + "\n";
        }
    }

    final KieSession session =
            new KieHelper().addContent(RULES, ResourceType.DRL).build(EventProcessingOption.STREAM).newKieSession();
    final List<Payment> ledger = new ArrayList<>();

    Payment add(Payment payment) {
        ledger.add(payment);
        session.insert(payment);
        session.fireAllRules();
        return payment;
    }

    String respond(String route, String body) {
        switch (route) {
            case "POST /payments" -> {
                var payment = new Payment();
                payment.card = body.strip().replaceAll("\\s", "_");
                return add(payment).toString();
            }
            case "POST /restore" -> body.lines().map(Payment::parse).forEach(this::add);
            default -> {}
        }
        return ledger.stream().map(Payment::toString).collect(joining());
    }

    public static void main(String[] arguments) throws Exception {
        var fraud = new Fraud();
        int port = Integer.parseInt(System.getenv().getOrDefault("PORT", "8000"));
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
        server.createContext("/", exchange -> {
            var route = exchange.getRequestMethod() + " " + exchange.getRequestURI().getPath();
            var request = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
            byte[] response = fraud.respond(route, request).getBytes(UTF_8);
            exchange.sendResponseHeaders(200, response.length);
            exchange.getResponseBody().write(response);
            exchange.close();
        });
        server.start();
    }
}
