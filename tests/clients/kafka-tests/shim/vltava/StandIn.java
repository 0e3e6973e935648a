package vltava;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.description.modifier.Visibility;
import net.bytebuddy.implementation.InvocationHandlerAdapter;
import net.bytebuddy.matcher.ElementMatchers;
import org.objenesis.ObjenesisHelper;

/** Creates instances of Kafka's internal classes without running any of their code. */
public final class StandIn {
    private static final String HANDLER = "standInHandler";
    private static final Map<Class<?>, Class<?>> SUBCLASSES = new ConcurrentHashMap<>();

    private StandIn() {}

    /** A call goes to the method of {@code methods} with the same name and parameters. Any other ends the test. */
    public static <T> T of(Class<T> type, Object methods) {
        InvocationHandler handler = (self, called, arguments) -> {
            Method method = Arrays.stream(methods.getClass().getDeclaredMethods())
                .filter(it -> it.getName().equals(called.getName()) && Arrays.equals(it.getParameterTypes(), called.getParameterTypes()))
                .findAny()
                .orElseThrow(() -> new NeedsInternals(type.getSimpleName() + "." + called.getName()));
            method.setAccessible(true);
            try {
                return method.invoke(methods, arguments);
            } catch (InvocationTargetException error) {
                throw error.getCause();
            }
        };
        T instance = type.cast(ObjenesisHelper.newInstance(SUBCLASSES.computeIfAbsent(type, StandIn::subclass)));
        set(instance, HANDLER, handler);
        return instance;
    }

    /** Sets a public field, even if it is final. */
    static void set(Object instance, String name, Object value) {
        try {
            var field = instance.getClass().getField(name);
            field.setAccessible(true);
            field.set(instance, value);
        } catch (ReflectiveOperationException error) {
            throw new IllegalStateException(error);
        }
    }

    private static Class<?> subclass(Class<?> type) {
        return new ByteBuddy().subclass(type)
            .defineField(HANDLER, InvocationHandler.class, Visibility.PUBLIC)
            .method(ElementMatchers.isPublic().and(ElementMatchers.not(ElementMatchers.isDeclaredBy(Object.class))))
            .intercept(InvocationHandlerAdapter.toField(HANDLER).withoutMethodCache())
            .make().load(StandIn.class.getClassLoader()).getLoaded();
    }
}
