package recipes;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.time.Instant;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;
import org.kie.api.KieServices;
import org.kie.api.conf.EventProcessingOption;
import org.kie.api.io.ResourceType;
import org.kie.api.runtime.conf.ClockTypeOption;
import org.kie.api.time.SessionPseudoClock;
import org.kie.internal.utils.KieHelper;

/** POST takes a card's name as one payment. Every response lists the cards that paid twice within five seconds. */
public class Fraud {
    public static class Payment {
        public final String card;

        Payment(String card) {
            this.card = card;
        }
    }

    static final String RULES = """
        import recipes.Fraud.Payment
        global java.util.Set alerts
        declare Payment @role(event) end
        rule velocity when
            $payment: Payment()
            exists Payment(this != $payment, card == $payment.card, this before[0s, 5s] $payment)
        then
            alerts.add($payment.card);
        end
        """;

    public static void main(String[] arguments) throws Exception {
        var rules = new KieHelper().addContent(RULES, ResourceType.DRL).build(EventProcessingOption.STREAM);
        var configuration = KieServices.get().newKieSessionConfiguration();
        configuration.setOption(ClockTypeOption.PSEUDO);
        var session = rules.newKieSession(configuration, null);
        var alerts = new TreeSet<String>();
        session.setGlobal("alerts", alerts);

        int port = Integer.parseInt(System.getenv().getOrDefault("PORT", "8000"));
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
        server.createContext("/", exchange -> {
            if (exchange.getRequestMethod().equals("POST")) {
                long now = Instant.parse(exchange.getRequestHeaders().getFirst("decree-time")).toEpochMilli();
                SessionPseudoClock clock = session.getSessionClock();
                clock.advanceTime(now - clock.getCurrentTime(), TimeUnit.MILLISECONDS);
                session.insert(new Payment(new String(exchange.getRequestBody().readAllBytes(), UTF_8)));
                session.fireAllRules();
            }
            byte[] body = alerts.toString().getBytes(UTF_8);
            exchange.sendResponseHeaders(200, body.length);
            exchange.getResponseBody().write(body);
            exchange.close();
        });
        server.start();
    }
}
