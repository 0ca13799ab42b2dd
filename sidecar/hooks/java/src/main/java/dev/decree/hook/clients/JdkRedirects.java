package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;

import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.support.BestEffort;
import dev.decree.hook.support.WeakIdentityMap;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.URI;
import java.util.List;
import java.util.function.BiPredicate;

/**
 * Routes or reports the redirects that {@code java.net.http.HttpClient} follows. The client copies the headers and the
 * proxy of the previous request, which are wrong if that was for the sidecar.
 *
 * <p>From generator 8 on, it gets the application's request to copy from, and the result is routed like a first one.
 * Before, every redirect is a direct call, and the hook corrects its headers and its proxy.
 */
public final class JdkRedirects {
    private static final String PACKAGE = "jdk/internal/net/http/";

    private static final WeakIdentityMap<Sender> SENDERS = new WeakIdentityMap<>();
    /** The requests that redirects have led away from the sidecar, and their proxies. */
    private static final WeakIdentityMap<Proxy> DEPARTED = new WeakIdentityMap<>();

    private JdkRedirects() {}

    public static List<Rule> rules() {
        return List.of(
                bestEffortRule(
                        PACKAGE + "MultiExchange",
                        "responseFilters(Response)",
                        replaceResult(call(
                                JdkRedirects.class,
                                "follow",
                                field("userRequest"),
                                field("currentreq"),
                                field("client")))),
                bestEffortRule(
                                PACKAGE + "MultiExchange",
                                "version()",
                                replaceResult(call(JdkRedirects.class, "chooseVersion", field("currentreq"))))
                        .optional(),
                bestEffortRule(
                        PACKAGE + "HttpRequestImpl",
                        "newInstanceForRedirection(..)",
                        replaceArgument(2, call(JdkRedirects.class, "restorePrevious", argument(2)))),
                bestEffortRule(
                        PACKAGE + "HttpRequestImpl",
                        "proxy()",
                        replaceResult(call(JdkRedirects.class, "chooseProxy", THIS))),
                bestEffortRule(
                        PACKAGE + "HttpRequestImpl",
                        "getUserHeaders()",
                        replaceResult(call(JdkRedirects.class, "chooseHeaders", THIS))));
    }

    /** Records who sends a request, or null. */
    static void noteSender(Object request, Sender sender) {
        SENDERS.put(request, sender);
    }

    /** Takes and returns the request that a response leads to, or null. */
    public static Object follow(Object next, Object first, Object previous, Object client) {
        if (next == null || first == null) {
            return next;
        }
        Sender sender = SENDERS.get(first);
        if (sender != null && sender.recordsAll()) {
            return route(sender, next, previous, client);
        }
        BestEffort.run(() -> {
            Url url = JdkRouting.urlOf(next);
            Routing.reportIfDirect(sender, url);
            if (Routing.isForSidecar(JdkRouting.urlOf(first)) && !Routing.isForSidecar(url)) {
                DEPARTED.put(next, Proxies.select(JdkRouting.selectorOf(client), (URI) BestEffort.call(next, "uri")));
            }
        });
        return next;
    }

    private static Object route(Sender sender, Object next, Object previous, Object client) {
        Object previousUri = BestEffort.call(previous, "uri");
        if (BestEffort.call(next, "uri") == previousUri && JdkRouting.isDelegated(previousUri)) {
            // It answers a challenge, and has the sidecar's URI and headers.
            return next;
        }
        Object sent = JdkRouting.routeHop(sender, client, next);
        boolean isUnchanged = sent == next && (!JdkRouting.isDelegated(previousUri) || JdkRouting.isRefused(next));
        return isUnchanged ? next : BestEffort.create(next.getClass(), sent, JdkRouting.selectorOf(client));
    }

    /** Some versions drop credentials unless both requests have the same origin. */
    public static Object restorePrevious(Object previous) {
        return JdkRouting.isDelegated(BestEffort.call(previous, "uri"))
                ? BestEffort.create(previous.getClass(), JdkRouting.restoreRequest(previous), null)
                : previous;
    }

    /** The client would use the version of the first request, which may have been direct. */
    public static Object chooseVersion(Object version, Object request) {
        return JdkRouting.isDelegated(BestEffort.call(request, "uri")) ? JdkRouting.http11(request) : version;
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
