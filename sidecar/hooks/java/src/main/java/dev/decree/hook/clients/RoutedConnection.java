package dev.decree.hook.clients;

import dev.decree.hook.command.Scopes;
import java.io.ByteArrayOutputStream;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.Authenticator;
import java.net.HttpRetryException;
import java.net.HttpURLConnection;
import java.net.ProtocolException;
import java.net.Proxy;
import java.net.URL;
import java.security.cert.Certificate;
import java.util.AbstractMap.SimpleEntry;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.SSLPeerUnverifiedException;

/**
 * A connection that has the application's URL, and forwards everything to one with the sidecar. Applications cast it to
 * {@code HttpsURLConnection}. Its TLS settings have no effect, because the sidecar makes the call.
 *
 * <p>It follows a redirect itself, because the JDK follows none that changes the scheme.
 */
final class RoutedConnection extends HttpsURLConnection {
    private static final List<Integer> REDIRECTS = List.of(300, 301, 302, 303, 307);
    private static final int TEMPORARY_REDIRECT = 307;
    private static final List<String> CREDENTIALS = List.of("Authorization", "Cookie", "Cookie2");

    private static final int MAX_REDIRECTS = 20;

    private final Proxy proxy;
    private final Sender sender;
    /** The application's headers. The delegate does not tell them once it has connected. */
    private final List<Map.Entry<String, String>> headers = new ArrayList<>();

    private volatile HttpURLConnection delegate;
    /** The application's URL for the delegate, or null if that is a direct connection. */
    private URL routedUrl;

    private OutputStream output;
    private int readTimeout;
    private int redirects;
    private boolean isStarted;
    private boolean isFinal;
    private IOException failure;

    /** Takes the proxy that the application has named, or null. */
    RoutedConnection(URL original, Proxy proxy, Sender sender, HttpURLConnection sidecar) {
        super(original);
        this.proxy = proxy;
        this.sender = sender;
        delegate = sidecar;
        routedUrl = original;
        sidecar.setInstanceFollowRedirects(false);
    }

    /** Returns the delegate, which may then connect. From generator 8 on, the sidecar gets its read timeout. */
    private HttpURLConnection started() {
        if (!isStarted && delegatesFailures()) {
            int millis = readTimeout > 0 ? readTimeout : Integer.getInteger("sun.net.client.defaultReadTimeout", 0);
            TimeLimits.ofReads(millis).addHeader(delegate::setRequestProperty);
            delegate.setReadTimeout(0);
        }
        isStarted = true;
        return delegate;
    }

    private boolean delegatesFailures() {
        return sender.recordsAll() && routedUrl != null;
    }

    /** Returns the connection that has the last response. */
    private HttpURLConnection response() throws IOException {
        while (!isFinal) {
            int status = started().getResponseCode();
            String location = delegate.getHeaderField("Location");
            CallError error = delegatesFailures() ? CallError.of(delegate.getHeaderField(CallError.HEADER)) : null;
            isFinal = true;
            if (error != null) {
                failure = error.toException();
                delegate.disconnect();
            } else if (getInstanceFollowRedirects() && REDIRECTS.contains(status) && location != null) {
                follow(status, location);
            }
        }
        if (failure != null) {
            throw failure;
        }
        return delegate;
    }

    /** Reads the response's headers. A failed call has none. */
    private <T> T fromHeaders(Function<HttpURLConnection, T> getter, T absent) {
        try {
            return getter.apply(response());
        } catch (IOException error) {
            // Without a failure of its own, the delegate remembers the error.
            return failure == null ? getter.apply(delegate) : absent;
        }
    }

    @SuppressWarnings("deprecation")
    private void follow(int status, String location) throws IOException {
        URL previous = getURL();
        URL target = new URL(previous, location);
        if (!target.getProtocol().equals(url.getProtocol())) {
            return;
        }
        // Without a streaming mode, the JDK keeps the body in such a stream.
        if (output != null && !(output instanceof ByteArrayOutputStream)) {
            throw new HttpRetryException("cannot retry due to redirection, in streaming mode", status, location);
        }
        redirects++;
        if (redirects >= MAX_REDIRECTS) {
            failure = new ProtocolException("Server redirected too many times (" + redirects + ")");
            return;
        }
        String method = getRequestMethod();
        if (method.equals("POST") && status != TEMPORARY_REDIRECT) {
            method = "GET";
            headers.clear();
            output = null;
        }
        if (!sender.recordsAll() || !target.getAuthority().equalsIgnoreCase(previous.getAuthority())) {
            headers.removeIf(header -> CREDENTIALS.stream().anyMatch(header.getKey()::equalsIgnoreCase));
        }
        resend(method, target);
    }

    /** Before generator 8, the target is a direct call, and the JDK follows any further redirect. */
    private void resend(String method, URL target) throws IOException {
        HttpURLConnection routed = sender.recordsAll() ? UrlConnections.routeRedirect(sender, target, proxy) : null;
        HttpURLConnection next = routed == null ? open(target) : routed;
        next.setInstanceFollowRedirects(!sender.recordsAll());
        next.setRequestMethod(method);
        headers.forEach(header -> next.addRequestProperty(header.getKey(), header.getValue()));
        delegate.disconnect();
        delegate = next;
        routedUrl = routed == null ? null : target;
        isStarted = false;
        isFinal = !sender.recordsAll();
        if (output instanceof ByteArrayOutputStream body) {
            next.setDoOutput(true);
            body.writeTo(started().getOutputStream());
        }
    }

    /** Opens a direct connection with the application's settings. */
    private HttpURLConnection open(URL target) throws IOException {
        HttpURLConnection next;
        Scopes.suspend();
        try {
            next = (HttpURLConnection) (proxy == null ? target.openConnection() : target.openConnection(proxy));
        } finally {
            Scopes.exit();
        }
        next.setConnectTimeout(getConnectTimeout());
        next.setReadTimeout(getReadTimeout());
        if (next instanceof HttpsURLConnection secure) {
            secure.setSSLSocketFactory(getSSLSocketFactory());
            secure.setHostnameVerifier(getHostnameVerifier());
        }
        return next;
    }

    @Override
    public URL getURL() {
        return routedUrl == null ? delegate.getURL() : routedUrl;
    }

    /** The exception for a status from 400 on names the URL, and the sidecar's can differ among replicas. */
    @Override
    public InputStream getInputStream() throws IOException {
        try {
            return response().getInputStream();
        } catch (IOException error) {
            String address = delegate.getURL().toString();
            if (routedUrl == null
                    || error.getMessage() == null
                    || !error.getMessage().contains(address)) {
                throw error;
            }
            String message = error.getMessage().replace(address, routedUrl.toString());
            throw error instanceof FileNotFoundException
                    ? new FileNotFoundException(message)
                    : new IOException(message);
        }
    }

    @Override
    public void setRequestProperty(String name, String value) {
        if (isForwarded(name)) {
            delegate.setRequestProperty(name, value);
            headers.removeIf(header -> header.getKey().equalsIgnoreCase(name));
            headers.add(new SimpleEntry<>(name, value));
        }
    }

    @Override
    public void addRequestProperty(String name, String value) {
        if (isForwarded(name)) {
            delegate.addRequestProperty(name, value);
            headers.add(new SimpleEntry<>(name, value));
        }
    }

    private static boolean isForwarded(String name) {
        return Detour.DROPPED_HEADERS.stream().noneMatch(dropped -> dropped.equalsIgnoreCase(name));
    }

    @Override
    public String getCipherSuite() {
        return "SSL_NULL_WITH_NULL_NULL";
    }

    @Override
    public Certificate[] getLocalCertificates() {
        return null;
    }

    @Override
    public Certificate[] getServerCertificates() throws SSLPeerUnverifiedException {
        throw new SSLPeerUnverifiedException("Decree's sidecar makes this call");
    }

    @Override
    public void connect() throws IOException {
        started().connect();
    }

    @Override
    public void disconnect() {
        delegate.disconnect();
    }

    @Override
    public boolean usingProxy() {
        return delegate.usingProxy();
    }

    @Override
    public OutputStream getOutputStream() throws IOException {
        output = started().getOutputStream();
        return output;
    }

    @Override
    public InputStream getErrorStream() {
        return failure == null ? delegate.getErrorStream() : null;
    }

    @Override
    public int getResponseCode() throws IOException {
        return response().getResponseCode();
    }

    @Override
    public String getResponseMessage() throws IOException {
        return response().getResponseMessage();
    }

    @Override
    public String getHeaderField(String name) {
        return fromHeaders(response -> response.getHeaderField(name), null);
    }

    @Override
    public String getHeaderField(int index) {
        return fromHeaders(response -> response.getHeaderField(index), null);
    }

    @Override
    public String getHeaderFieldKey(int index) {
        return fromHeaders(response -> response.getHeaderFieldKey(index), null);
    }

    @Override
    public Map<String, List<String>> getHeaderFields() {
        return fromHeaders(HttpURLConnection::getHeaderFields, Map.of());
    }

    @Override
    public String getRequestMethod() {
        return delegate.getRequestMethod();
    }

    @Override
    public void setRequestMethod(String method) throws ProtocolException {
        delegate.setRequestMethod(method);
    }

    @Override
    public String getRequestProperty(String name) {
        return delegate.getRequestProperty(name);
    }

    @Override
    public Map<String, List<String>> getRequestProperties() {
        return delegate.getRequestProperties();
    }

    @Override
    public int getConnectTimeout() {
        return delegate.getConnectTimeout();
    }

    @Override
    public void setConnectTimeout(int millis) {
        delegate.setConnectTimeout(millis);
    }

    @Override
    public int getReadTimeout() {
        return readTimeout;
    }

    @Override
    public void setReadTimeout(int millis) {
        delegate.setReadTimeout(isStarted && delegatesFailures() ? 0 : millis);
        readTimeout = millis;
    }

    @Override
    public boolean getDoInput() {
        return delegate.getDoInput();
    }

    @Override
    public void setDoInput(boolean value) {
        delegate.setDoInput(value);
    }

    @Override
    public boolean getDoOutput() {
        return delegate.getDoOutput();
    }

    @Override
    public void setDoOutput(boolean value) {
        delegate.setDoOutput(value);
    }

    @Override
    public boolean getUseCaches() {
        return delegate.getUseCaches();
    }

    @Override
    public void setUseCaches(boolean value) {
        delegate.setUseCaches(value);
    }

    @Override
    public boolean getAllowUserInteraction() {
        return delegate.getAllowUserInteraction();
    }

    @Override
    public void setAllowUserInteraction(boolean value) {
        delegate.setAllowUserInteraction(value);
    }

    @Override
    public long getIfModifiedSince() {
        return delegate.getIfModifiedSince();
    }

    @Override
    public void setIfModifiedSince(long time) {
        delegate.setIfModifiedSince(time);
    }

    @Override
    public void setFixedLengthStreamingMode(int length) {
        delegate.setFixedLengthStreamingMode(length);
    }

    @Override
    public void setFixedLengthStreamingMode(long length) {
        delegate.setFixedLengthStreamingMode(length);
    }

    @Override
    public void setChunkedStreamingMode(int length) {
        delegate.setChunkedStreamingMode(length);
    }

    @Override
    public void setAuthenticator(Authenticator authenticator) {
        delegate.setAuthenticator(authenticator);
    }
}
