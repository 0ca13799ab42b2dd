package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Command;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.WeakIdentityMap;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.util.List;
import java.util.Optional;
import java.util.function.BiPredicate;

/**
 * Reports the redirects that {@code java.net.http.HttpClient} follows. The client copies the headers and the proxy of
 * the previous request, which are wrong if that was for the sidecar.
 */
public final class JdkRedirects {
    private static final String PACKAGE = "jdk/internal/net/http/";

    private static final WeakIdentityMap<Command> SENDERS = new WeakIdentityMap<>();
    /** The requests that redirects have led away from the sidecar, and their proxies. */
    private static final WeakIdentityMap<Proxy> DEPARTED = new WeakIdentityMap<>();

    private JdkRedirects() {}

    public static List<Rule> rules() {
        return List.of(
                bestEffortRule(
                        PACKAGE + "MultiExchange",
                        "responseFilters(Response)",
                        replaceResult(call(JdkRedirects.class, "follow", field("userRequest"), field("client")))),
                bestEffortRule(
                        PACKAGE + "HttpRequestImpl",
                        "proxy()",
                        replaceResult(call(JdkRedirects.class, "chooseProxy", THIS))),
                bestEffortRule(
                        PACKAGE + "HttpRequestImpl",
                        "getUserHeaders()",
                        replaceResult(call(JdkRedirects.class, "chooseHeaders", THIS))));
    }

    /** Records the command that sends a request, or null. */
    static void noteSender(Object request, Command command) {
        SENDERS.put(request, command);
    }

    /** Takes and returns the request that a response leads to, or null. */
    public static Object follow(Object next, Object first, Object client) {
        if (next == null || first == null) {
            return next;
        }
        BestEffort.run(() -> {
            Url url = JdkRouting.urlOf(next);
            Routing.reportIfDirect(SENDERS.get(first), url);
            if (Routing.isForSidecar(JdkRouting.urlOf(first)) && !Routing.isForSidecar(url)) {
                DEPARTED.put(next, selectProxy(client, (URI) BestEffort.call(next, "uri")));
            }
        });
        return next;
    }

    private static Proxy selectProxy(Object client, URI uri) {
        Optional<?> configured = (Optional<?>) BestEffort.call(client, "proxy");
        ProxySelector selector = configured.isPresent() ? (ProxySelector) configured.get() : ProxySelector.getDefault();
        List<Proxy> proxies = selector == null ? List.of() : selector.select(uri);
        return proxies.isEmpty() ? Proxy.NO_PROXY : proxies.get(0);
    }

    public static InetSocketAddress chooseProxy(InetSocketAddress copied, Object request) {
        Proxy proxy = DEPARTED.get(request);
        return proxy != null && proxy.type() == Proxy.Type.HTTP ? (InetSocketAddress) proxy.address() : copied;
    }

    public static Object chooseHeaders(Object headers, Object request) {
        if (DEPARTED.get(request) == null) {
            return headers;
        }
        BiPredicate<String, String> isKept =
                (name, value) -> Detour.ADDED_HEADERS.stream().noneMatch(name::equalsIgnoreCase);
        return BestEffort.attempt(
                () -> BestEffort.call(headers, "of", BestEffort.call(headers, "map"), isKept), headers);
    }
}
