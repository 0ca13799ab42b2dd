package dev.decree.hook.clients;

import dev.decree.hook.command.Command;
import dev.decree.hook.command.Scopes;
import dev.decree.hook.support.CallStack;
import dev.decree.hook.support.Status;
import java.io.File;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.net.ConnectException;
import java.nio.charset.StandardCharsets;
import java.util.List;

/** Refuses a command's traffic that the sidecar cannot record, from generator 8 on. */
public final class Refusals {
    private static final int SLOTS = 4096;
    private static final int SLOT_LENGTH = 24;

    /**
     * The methods with which pools and clients open, test and close their connections. Any request may happen to cause
     * that, and it has no effect. A pool that could not do it would make the handler wait, and fail later reads.
     */
    private static final List<String> HOUSEKEEPING = List.of(
            "com.mchange.v2.async.",
            "com.mongodb.internal.connection.DefaultConnectionPool$BackgroundMaintenanceManager",
            "com.mongodb.internal.connection.DefaultServerMonitor",
            "com.zaxxer.hikari.pool.HikariPool$",
            "com.zaxxer.hikari.pool.PoolBase.",
            "io.agroal.pool.ConnectionPool$",
            "io.netty.handler.codec.http2.Http2ConnectionHandler.close",
            "io.netty.handler.ssl.SslHandler.closeOutboundAndChannel",
            "okhttp3.internal.concurrent.TaskRunner",
            "sun.security.ssl.SSLSocketImpl.close",
            "sun.security.ssl.SSLSocketImpl.shutdownOutput");

    private static File blocked;

    private Refusals() {}

    /** Sets the file in which the sidecar looks for the positions of refused commands. */
    public static void configure(File blockedFile) {
        blocked = blockedFile;
    }

    /** Returns the command of the running code if its traffic can be refused, or else null. */
    static Command command() {
        Command command = Scopes.markedCommand();
        return Routes.coverEverything(command) ? command : null;
    }

    /** Returns whether a command may reach an address directly. */
    static boolean allows(Command command, String host, int port) {
        return Routes.of(command).leavesDirect(host, port)
                || ClassAddresses.contains(host, port)
                || Routing.isSidecar(host, port);
    }

    /** Lets the running code send to an address, or throws. */
    static void check(String host, int port) throws ConnectException {
        Command command = command();
        if (command != null
                && !allows(command, host, port)
                && !CallStack.isTelemetry()
                && !CallStack.includesMethod(HOUSEKEEPING)) {
            refuse(command, "tcp", host, port);
        }
    }

    /** Throws, unless the command is detached and has responded. It is then only reported, with this scheme. */
    static void refuse(Command command, String scheme, String host, int port) throws ConnectException {
        if (command.isDetached() && command.isFinished()) {
            DirectCalls.report(command, scheme, host, port);
            return;
        }
        recordBlocked(command.position());
        DirectCalls.report(command, "refused", host, port);
        throw error(host, port);
    }

    static ConnectException error(String host, int port) {
        return new ConnectException("Decree refused this command's connection to " + Url.address(host, port)
                + ", because every replica would repeat it. The command's earlier changes and calls stand. Send the"
                + " effect from a subscription, or add the address to allowDirect if repeating it is harmless.");
    }

    private static void recordBlocked(String position) {
        Scopes.suspend();
        try {
            if (!blocked.isFile()) {
                throw new FileNotFoundException(blocked.getPath());
            }
            try (RandomAccessFile file = new RandomAccessFile(blocked, "rw")) {
                file.seek(SLOT_LENGTH * Long.remainderUnsigned(Long.parseUnsignedLong(position), SLOTS));
                file.write((position + "\n").getBytes(StandardCharsets.US_ASCII));
            }
        } catch (IOException error) {
            Status.warnOnce("the hook cannot record a refused command (" + error
                    + "). Check that the application can write to " + blocked + ".");
        } finally {
            Scopes.exit();
        }
    }
}
