package dev.decree.hook.clients;

import static dev.decree.hook.bytecode.Advice.after;
import static dev.decree.hook.bytecode.Advice.assignField;
import static dev.decree.hook.bytecode.Advice.before;
import static dev.decree.hook.bytecode.Advice.replaceArgument;
import static dev.decree.hook.bytecode.Advice.replaceResult;
import static dev.decree.hook.bytecode.Call.call;
import static dev.decree.hook.bytecode.Operand.THIS;
import static dev.decree.hook.bytecode.Operand.argument;
import static dev.decree.hook.bytecode.Operand.field;
import static dev.decree.hook.bytecode.Rule.bestEffortRule;
import static dev.decree.hook.bytecode.Rule.rule;

import dev.decree.hook.bytecode.Advice;
import dev.decree.hook.bytecode.Redirect;
import dev.decree.hook.bytecode.Rule;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.WeakIdentityMap;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.ConnectException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.net.URL;
import java.net.URLConnection;
import java.util.List;

/** Routes and streams the calls of {@code HttpURLConnection}. */
public final class UrlConnections {
    private static final String CONNECTION = "sun/net/www/protocol/http/HttpURLConnection";

    /** The application's URLs, by the objects that stand for them in requests to the sidecar. */
    private static final WeakIdentityMap<URL> ORIGINALS = new WeakIdentityMap<>();
    /** The connections that have asked for a stream, and have not got one yet. */
    private static final WeakIdentityMap<Boolean> ACCEPTING = new WeakIdentityMap<>();

    private UrlConnections() {}

    public static List<Rule> rules() {
        Advice route = replaceResult(call(UrlConnections.class, "route", argument(1)));
        return List.of(
                bestEffortRule("sun/net/www/protocol/http/Handler", "openConnection(URL, Proxy)", route),
                bestEffortRule("sun/net/www/protocol/https/Handler", "openConnection(URL, Proxy)", route),
                // The connection asks this for the URI of its cookies.
                bestEffortRule(
                        "sun/net/www/ParseUtil",
                        "toURI(URL)",
                        replaceArgument(0, call(UrlConnections.class, "restoreUrl", argument(0)))),
                rule(
                                CONNECTION,
                                Redirect.instanceMethod(
                                        "java/net/ProxySelector", "select", Routing.class, "selectProxies"))
                        .bestEffort(),
                bestEffortRule(
                        CONNECTION,
                        "<init>(URL, Proxy, Handler)",
                        replaceArgument(1, call(UrlConnections.class, "chooseProxy", argument(0), argument(1))),
                        after(call(UrlConnections.class, "acceptStream", THIS))),
                bestEffortRule(CONNECTION, "plainConnect()", before(call(UrlConnections.class, "connect", THIS))),
                bestEffortRule(
                        CONNECTION,
                        "getInputStream()",
                        replaceResult(call(UrlConnections.class, "preferUnits", field("inputStream"))),
                        assignField(
                                "inputStream", call(UrlConnections.class, "readUnits", THIS, field("inputStream")))));
    }

    /** Takes a connection that has not connected yet. Returns it, or one to the sidecar. */
    public static URLConnection route(URLConnection connection, Proxy proxy) {
        URL original = connection.getURL();
        if (ORIGINALS.get(original) != null) {
            return connection;
        }
        URLConnection routed = Routing.tryRoute(Sender.current(), urlOf(original), detour -> {
            HttpURLConnection sidecar = openSidecar(original, proxy, detour);
            // The first such object in a process sets up TLS, which must not draw from the command.
            Scopes.suspend();
            try {
                return new RoutedConnection(original, proxy, detour.sender(), sidecar);
            } finally {
                Scopes.exit();
            }
        });
        return routed == null ? connection : routed;
    }

    /** Returns a connection to the sidecar for a redirect's target, or null if that stays direct. */
    static HttpURLConnection routeRedirect(Sender sender, URL target, Proxy proxy) throws ConnectException {
        return Routing.route(sender, urlOf(target), true, detour -> openSidecar(target, proxy, detour));
    }

    // JDK 20 deprecates the constructor, but `URI` rejects some characters that the application's URL may have.
    @SuppressWarnings("deprecation")
    private static HttpURLConnection openSidecar(URL original, Proxy proxy, Detour detour) {
        HttpURLConnection connection;
        try {
            URL url = new URL(detour.sidecar().toString());
            ORIGINALS.put(url, original);
            connection = (HttpURLConnection) url.openConnection(Proxy.NO_PROXY);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        detour.through(() -> proxyOf(detour.original(), proxy)).addHeaders(connection::setRequestProperty);
        return connection;
    }

    private static String proxyOf(Url url, Proxy named) {
        Proxy proxy =
                named == null ? Proxies.select(ProxySelector.getDefault(), URI.create(url.origin() + "/")) : named;
        return Proxies.describe(proxy, null);
    }

    public static URL restoreUrl(URL url) {
        URL original = url == null ? null : ORIGINALS.get(url);
        return original == null ? url : original;
    }

    /** Overrides a proxy that the application has named for this connection. */
    public static Proxy chooseProxy(URL url, Proxy proxy) {
        return proxy != null && url != null && Routing.isForSidecar(urlOf(url)) ? Proxy.NO_PROXY : proxy;
    }

    public static void acceptStream(Object created) {
        URLConnection connection = (URLConnection) created;
        if (Routing.acceptsStream(urlOf(connection.getURL()))) {
            connection.setRequestProperty(Routing.ACCEPT_STREAM, "1");
            ACCEPTING.put(connection, true);
        }
    }

    /** Runs for each request, also after a redirect and on a connection from the pool. */
    public static void connect(Object connection) throws ConnectException {
        Sockets.cover("sun.net.www.protocol.http");
        Routing.sendDirectly(Sender.current(), urlOf(((URLConnection) connection).getURL()));
    }

    /** Returns the stream that the connection keeps for the response's body. */
    public static InputStream readUnits(Object connection, InputStream body) {
        // Reading the header calls `getInputStream` again, which must then not get this far.
        if (body == null || ACCEPTING.remove(connection) == null) {
            return body;
        }
        Units units = Units.of(((URLConnection) connection).getHeaderField(Units.HEADER));
        if (units == null) {
            // A redirect or a challenge may be followed by a stream.
            ACCEPTING.put(connection, true);
            return body;
        }
        QuietStreams.noteOpened(((URLConnection) connection).getHeaderField(QuietStreams.HEADER));
        return new UnitInputStream(body, units);
    }

    public static InputStream preferUnits(InputStream result, InputStream kept) {
        return kept instanceof UnitInputStream ? kept : result;
    }

    private static Url urlOf(URL url) {
        return url.getHost() == null ? null : Url.of(url.getProtocol(), url.getHost(), url.getPort(), url.getFile());
    }
}
