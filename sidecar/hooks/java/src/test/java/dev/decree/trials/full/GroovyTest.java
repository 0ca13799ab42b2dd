package dev.decree.trials.full;

import static dev.decree.trials.support.Replicas.assertDeterministic;
import static dev.decree.trials.support.Replicas.first;
import static org.junit.jupiter.api.Assertions.assertEquals;

import groovy.lang.GroovyShell;
import groovy.lang.Script;
import org.junit.jupiter.api.Test;

class GroovyTest {
    private static final GroovyShell SHELL = new GroovyShell();
    private static final String SOURCE = "UUID.randomUUID()";

    private static volatile Script script;

    @Test
    void aScriptHasTheSameValuesOnceItsCallsAreLinkedDirectly() throws Exception {
        first().read(GroovyTest::parse);
        String cold = first().command(() -> script.run());
        first().read(() -> {
            for (int i = 0; i < 11_000; i++) {
                script.run();
            }
            return "";
        });
        assertEquals(cold, first().command(() -> script.run()));
    }

    @Test
    void aScriptsValuesDoNotDependOnHowManyTheShellHasCompiled() throws Exception {
        assertDeterministic(() -> SHELL.evaluate(SOURCE));
        assertDeterministic(
                () -> SHELL.evaluate("@groovy.transform.CompileStatic def id() { UUID.randomUUID() }; id()"));
    }

    /** This value is a stored format. It is the first of the stream of {@code IndyInterface.fromCache}. */
    @Test
    void generator4MatchesItsVector() throws Exception {
        first().read(GroovyTest::parse);
        assertEquals("bb0c5a15-303c-452f-87fb-6bd306acc56d", first().commandOfGenerator(4, () -> script.run()));
    }

    private static String parse() {
        script = SHELL.parse(SOURCE);
        return "";
    }
}
