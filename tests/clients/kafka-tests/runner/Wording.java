package vltava;

import java.util.regex.Pattern;
import net.bytebuddy.asm.Advice;

/** Lets a test continue after another error message, epoch, heartbeat interval or assignment version, so that its remaining checks run. It still fails. */
public final class Wording {
    private static final Pattern FREE_FIELD = Pattern.compile("(?s)([eE]rrorMessage|statusDetail)=(null|'.*?'(?=, \\w+=|\\)))"
        + "|(heartbeatIntervalMs|(member|group|assignment|endpointInformation)Epoch)=\\d+|assignment=\\[0, \\d");
    private static final Pattern SENTENCE = Pattern.compile(".*\\p{Alpha}+ \\p{Lower}+ \\p{Lower}+.*");

    private Wording() {}

    @Advice.OnMethodEnter(skipOn = Advice.OnNonDefaultValue.class, inline = false)
    public static boolean defers(@Advice.Argument(0) Object expected, @Advice.Argument(1) Object actual) {
        String left = String.valueOf(expected);
        String right = String.valueOf(actual);
        boolean isWording = expected instanceof String
            ? SENTENCE.matcher(left).matches() && SENTENCE.matcher(right).matches()
            : !left.equals(right) && FREE_FIELD.matcher(left).replaceAll("").equals(FREE_FIELD.matcher(right).replaceAll(""));
        if (isWording) {
            CurrentTest.failLater("other wording: expected <" + left + "> but was <" + right + ">");
        }
        return isWording;
    }
}
