package dev.decree.hook.command;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class CallerTest {
    @ParameterizedTest
    @CsvSource({
        "lambda$create$12, lambda$create$",
        "shop.v2.Orders$1$Line, shop.v2.Orders$$Line",
        "sha256, sha256",
    })
    void aNameOmitsOnlyTheCompilersNumbers(String name, String expected) {
        assertEquals(expected, Caller.withoutNumbers(name));
    }

    @ParameterizedTest
    @CsvSource({
        "Script12.run, Script.run",
        "rules.script17000$_run_closure1.doCall, rules.script$_run_closure1.doCall",
        "shop.Transcript2.save, shop.Transcript2.save",
    })
    void aNameOmitsTheNumberOfAGroovyScript(String name, String expected) {
        assertEquals(expected, Groovy.withoutScriptNumber(name));
    }

    @ParameterizedTest
    @CsvSource({
        "shop/Orders, APPLICATION",
        "shop/java/util/Ids, APPLICATION",
        "org/h2/engine/SessionLocal, APPLICATION",
        "org/apache/catalina/util/SessionIdGeneratorBase, APPLICATION",
        "org/apache/catalina/session/StandardSession, INFRASTRUCTURE",
        "wiremock/org/eclipse/jetty/server/Server, INFRASTRUCTURE",
        "com/zaxxer/hikari/pool/HikariPool, INFRASTRUCTURE",
        "java/util/UUID, INTERMEDIARY",
        "io/opentelemetry/javaagent/shaded/io/opentelemetry/context/Context, INTERMEDIARY",
        "reactor/core/scheduler/Schedulers, REACTIVE",
    })
    void aClassHasTheRoleOfItsPackage(String className, Role role) {
        assertEquals(role, Role.of(className));
    }
}
