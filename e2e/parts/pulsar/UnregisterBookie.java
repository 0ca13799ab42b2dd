import java.nio.file.Path;
import java.util.Optional;
import org.apache.pulsar.metadata.api.MetadataStoreConfig;
import org.apache.pulsar.metadata.api.MetadataStoreFactory;

/**
 * Deletes the bookie registration that a killed standalone Pulsar left in the given metadata directory.
 *
 * <p>Pulsar 4.0.7 would replace it at startup. But if it is notified of that deletion only after it has registered
 * again, it replaces the new registration too, and so on without end. A ledger that is created in one of the gaps
 * fails with "Not enough non-faulty bookies available".
 */
class UnregisterBookie {
    public static void main(String[] arguments) throws Exception {
        var url = "rocksdb://" + Path.of(arguments[0]).toAbsolutePath();
        try (var store = MetadataStoreFactory.create(url, MetadataStoreConfig.builder().build())) {
            for (var bookie : store.getChildren("/ledgers/cookies").get()) {
                store.deleteIfExists("/ledgers/available/" + bookie, Optional.empty()).get();
            }
        }
    }
}
