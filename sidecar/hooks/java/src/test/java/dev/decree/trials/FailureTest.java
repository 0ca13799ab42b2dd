package dev.decree.trials;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.decree.trials.support.Programs;
import dev.decree.trials.support.Replica;
import dev.decree.trials.support.Replicas;
import dev.decree.trials.support.ScenarioServer;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.List;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;

class FailureTest {
    private static final String ADAPTER = "org.apache.catalina.connector.CoyoteAdapter";
    private static final Path UNKNOWN_TOMCAT = Path.of("target/unknown-tomcat");
    private static final String CHAIN = "okhttp3.internal.http.RealInterceptorChain";
    private static final Path UNKNOWN_OKHTTP = Path.of("target/unknown-okhttp");

    @Test
    void aRuleThatDoesNotMatchFailsTheProbeAndCommandsWithItsCause() throws Exception {
        Path source = Files.createDirectories(UNKNOWN_TOMCAT).resolve("CoyoteAdapter.java");
        Files.writeString(source, "package org.apache.catalina.connector; class CoyoteAdapter {}");
        assertEquals(
                0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "--release", "17", source.toString()));
        try (Replica replica = Replica.of(ScenarioServer.class)) {
            replica.read(() ->
                    new Loader().define(ADAPTER, Files.readAllBytes(UNKNOWN_TOMCAT.resolve("CoyoteAdapter.class"))));

            String cause = "The Java hook does not support this version of " + ADAPTER
                    + ": it has no method service(Request, Response).";
            assertEquals(cause, replica.status());
            assertTrue(replica.output().contains("decree: error: " + cause), replica.output());
            HttpResponse<String> probe = replica.probe();
            assertEquals(503, probe.statusCode());
            assertEquals(List.of(), probe.headers().allValues("decree-hook"));
            assertEquals(
                    503,
                    Programs.await(replica.send("/values", Replica.header(1, 1)))
                            .statusCode());
        }
    }

    @Test
    void aBestEffortRuleThatDoesNotMatchOnlyWarns() throws Exception {
        Path source = Files.createDirectories(UNKNOWN_OKHTTP).resolve("RealInterceptorChain.java");
        Files.writeString(
                source,
                "package okhttp3.internal.http; class RealInterceptorChain { void proceed(Request r) {} }"
                        + " class Request {}");
        assertEquals(
                0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "--release", "17", source.toString()));
        Replica replica = Replicas.second();
        replica.read(() ->
                new Loader().define(CHAIN, Files.readAllBytes(UNKNOWN_OKHTTP.resolve("RealInterceptorChain.class"))));
        assertTrue(replica.output().contains("report calls with this version of " + CHAIN), replica.output());
        assertEquals(204, replica.probe().statusCode());
    }

    @Test
    void aClassThatCannotBeParsedIsLeftToTheJvmAndNamed() throws Exception {
        Replica replica = Replicas.first();
        assertEquals("ClassFormatError", replica.read(() -> {
            try {
                return new Loader().define("shop.Damaged", HexFormat.of().parseHex("cafebabe0000003d0002630000"));
            } catch (ClassFormatError error) {
                return error.getClass().getSimpleName();
            }
        }));
        assertTrue(
                replica.output().contains("decree: warning: the hook left the class shop.Damaged unchanged"),
                replica.output());
        assertEquals(204, replica.probe().statusCode());
    }

    private static final class Loader extends ClassLoader {
        Class<?> define(String name, byte[] bytes) {
            return defineClass(name, bytes, 0, bytes.length);
        }
    }
}
