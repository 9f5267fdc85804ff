import io.grpc.EquivalentAddressGroup;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.StatusOr;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.stream.Stream;

/** Resolves {@code kvraft:///IP:PORT,IP:PORT}. If one DNS name lists all nodes, use {@code dns:///} instead. */
final class AddressList extends NameResolverProvider {
    @Override
    public NameResolver newNameResolver(URI target, NameResolver.Args args) {
        var nodes = Stream.of(target.getPath().substring(1).split(","))
                .map(endpoint -> URI.create("//" + endpoint))
                .map(node -> new EquivalentAddressGroup(new InetSocketAddress(node.getHost(), node.getPort())))
                .toList();
        return new NameResolver() {
            @Override
            public String getServiceAuthority() {
                return "kvraft.internal"; // the name in every node's certificate
            }

            @Override
            public void start(Listener2 listener) {
                listener.onResult(ResolutionResult.newBuilder()
                        .setAddressesOrError(StatusOr.fromValue(nodes))
                        .build());
            }

            @Override
            public void shutdown() {}
        };
    }

    @Override
    public String getDefaultScheme() {
        return "kvraft";
    }

    @Override
    protected boolean isAvailable() {
        return true;
    }

    @Override
    protected int priority() {
        return 0; // DNS remains the default
    }
}
