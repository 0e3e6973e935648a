package vltava;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import javax.security.auth.login.Configuration;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.metadata.UserScramCredentialRecord;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.security.authenticator.CredentialCache;
import org.apache.kafka.common.security.scram.ScramCredential;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.AuthorizableRequestContext;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.Option;

/** The objects through which tests set up ACLs and users. They send the corresponding admin requests. */
public record SecurityStandIns(Node node) {
    public Option<Plugin<Authorizer>> authorizerPlugin() {
        return Option.when(node.config.hasAuthorizer(), () -> Plugin.wrapInstance(authorizer(), null, "authorizer.class.name"));
    }

    private Authorizer authorizer() {
        return StandIn.of(Authorizer.class, new Object() {
            Iterable<AclBinding> acls(AclBindingFilter filter) {
                DescribeAclsResponse response = node.requests().send(new DescribeAclsRequest.Builder(filter));
                response.error().error().maybeThrow();
                return DescribeAclsResponse.aclBindings(response.acls());
            }

            List<?> createAcls(AuthorizableRequestContext context, List<AclBinding> acls) {
                var data = new CreateAclsRequestData().setCreations(acls.stream().map(CreateAclsRequest::aclCreation).toList());
                CreateAclsResponse response = node.requests().send(new CreateAclsRequest.Builder(data));
                return response.results().stream().map(it -> new AclCreateResult(Errors.forCode(it.errorCode()).exception()))
                    .map(CompletableFuture::completedFuture).toList();
            }

            List<?> deleteAcls(AuthorizableRequestContext context, List<AclBindingFilter> filters) {
                var data = new DeleteAclsRequestData().setFilters(filters.stream().map(DeleteAclsRequest::deleteAclsFilter).toList());
                DeleteAclsResponse response = node.requests().send(new DeleteAclsRequest.Builder(data));
                response.filterResults().forEach(it -> Errors.forCode(it.errorCode()).maybeThrow());
                return response.filterResults().stream()
                    .map(it -> it.matchingAcls().stream().map(DeleteAclsResponse::aclBinding).map(AclDeleteResult.AclBindingDeleteResult::new).toList())
                    .map(AclDeleteResult::new).map(CompletableFuture::completedFuture).toList();
            }
        });
    }

    /** Tests only ask whether a credential exists, so its contents are empty. */
    public CredentialProvider credentialProvider() {
        var provider = StandIn.of(CredentialProvider.class, new Object());
        StandIn.set(provider, "credentialCache", StandIn.of(CredentialCache.class, new Object() {
            CredentialCache.Cache<?> cache(String mechanism, Class<?> type) {
                return StandIn.of(CredentialCache.Cache.class, new Object() {
                    Object get(String user) {
                        return node.requests().hasUser(user, ScramMechanism.fromMechanismName(mechanism)) ? new ScramCredential(null, null, null, 0) : null;
                    }
                });
            }
        }));
        return provider;
    }

    /** Does what {@code kafka-storage.sh format --add-scram} does. Its records have only keys, so the JAAS file supplies the passwords. */
    public void createBootstrapUsers(BootstrapMetadata metadata) {
        for (var entry : metadata.records()) {
            if (entry.message() instanceof UserScramCredentialRecord user) {
                var mechanism = ScramMechanism.fromType(user.mechanism());
                for (var module : Configuration.getConfiguration().getAppConfigurationEntry("KafkaServer")) {
                    if (user.name().equals(module.getOptions().get("username")) && !node.requests().hasUser(user.name(), mechanism)) {
                        node.requests().createUser(user.name(), mechanism, module.getOptions().get("password").toString());
                    }
                }
            }
        }
    }
}
