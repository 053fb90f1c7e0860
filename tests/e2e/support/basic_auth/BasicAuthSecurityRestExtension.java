package org.apache.kafka.connect.rest.basic.auth.extension;

import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.Map;
import javax.security.auth.callback.NameCallback;
import javax.security.auth.callback.PasswordCallback;
import javax.security.auth.login.LoginContext;
import javax.security.auth.login.LoginException;
import javax.ws.rs.container.ContainerRequestContext;
import javax.ws.rs.container.ContainerRequestFilter;
import javax.ws.rs.core.Response;
import org.apache.kafka.connect.rest.ConnectRestExtension;
import org.apache.kafka.connect.rest.ConnectRestExtensionContext;

/** Like Kafka's class, uses the JAAS entry KafkaConnect, and exempts the two requests that workers sign. */
public class BasicAuthSecurityRestExtension implements ConnectRestExtension {
    public void register(ConnectRestExtensionContext context) {
        context.configurable().register(new Filter());
    }

    public void configure(Map<String, ?> properties) {}

    public void close() {}

    public String version() {
        return "substitute";
    }

    public static class Filter implements ContainerRequestFilter {
        public void filter(ContainerRequestContext request) {
            String line = request.getMethod() + " " + request.getUriInfo().getPath();
            boolean isExempt = line.matches("POST connectors/[^/]+/tasks|PUT connectors/[^/]+/fence");
            if (!isExempt && !logIn(request.getHeaderString("Authorization"))) {
                request.abortWith(Response.status(401).build());
            }
        }

        private boolean logIn(String header) {
            byte[] decoded = Base64.getDecoder().decode(header == null ? "" : header.replace("Basic ", ""));
            String[] parts = new String(decoded, StandardCharsets.UTF_8).split(":", 2);
            try {
                new LoginContext("KafkaConnect", callbacks -> {
                    ((NameCallback) callbacks[0]).setName(parts[0]);
                    ((PasswordCallback) callbacks[1]).setPassword(parts[parts.length - 1].toCharArray());
                }).login();
                return true;
            } catch (LoginException refused) {
                return false;
            }
        }
    }
}
