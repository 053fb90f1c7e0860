package org.apache.kafka.connect.rest.basic.auth.extension;

import java.io.FileInputStream;
import java.io.IOException;
import java.util.Map;
import java.util.Properties;
import javax.security.auth.Subject;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.CallbackHandler;
import javax.security.auth.callback.NameCallback;
import javax.security.auth.callback.PasswordCallback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.LoginException;
import javax.security.auth.spi.LoginModule;

/** Like Kafka's class, reads passwords from the option `file`, and admits everyone if that file is empty. */
public class PropertyFileLoginModule implements LoginModule {
    private CallbackHandler handler;
    private String file;

    public void initialize(Subject subject, CallbackHandler handler, Map<String, ?> state, Map<String, ?> options) {
        this.handler = handler;
        this.file = (String) options.get("file");
    }

    public boolean login() throws LoginException {
        var user = new NameCallback("user");
        var password = new PasswordCallback("password", false);
        var users = new Properties();
        try (var stream = new FileInputStream(file)) {
            users.load(stream);
            handler.handle(new Callback[] {user, password});
        } catch (IOException | UnsupportedCallbackException error) {
            throw new LoginException(error.toString());
        }
        if (!users.isEmpty() && !new String(password.getPassword()).equals(users.get(user.getName()))) {
            throw new LoginException("wrong credentials");
        }
        return true;
    }

    public boolean commit() {
        return true;
    }

    public boolean abort() {
        return true;
    }

    public boolean logout() {
        return true;
    }
}
