import bank.v1.AccountGrpc;
import bank.v1.AccountGrpc.AccountBlockingStub;
import bank.v1.Bank.DepositRequest;
import bank.v1.Bank.WithdrawRequest;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.ErrorInfo;
import io.grpc.Channel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.Metadata;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import java.util.UUID;
import java.util.concurrent.TimeUnit;

/** Deposits once with two calls, and prints the reason of a refusal. */
public class Deposit {
  private static final Metadata.Key<String> IDEMPOTENCY_KEY =
      Metadata.Key.of("afdg-idempotency-key", Metadata.ASCII_STRING_MARSHALLER);

  public static void main(String[] args) throws InvalidProtocolBufferException {
    var channel = ManagedChannelBuilder.forTarget("127.0.0.1:7400").usePlaintext().build();
    try {
      var once = UUID.randomUUID();
      var deposit = DepositRequest.newBuilder().setAccount("jan").setCents(250).build();
      for (int i = 0; i < 2; i++) {
        System.out.println(accounts(channel, once).deposit(deposit).getCents());
      }

      var withdrawal = WithdrawRequest.newBuilder().setAccount("jan").setCents(1_000_000).build();
      accounts(channel, UUID.randomUUID()).withdraw(withdrawal);
    } catch (StatusRuntimeException error) {
      var info = errorInfo(error);
      System.out.println(info.getDomain() + " " + info.getReason());
    } finally {
      channel.shutdown();
    }
  }

  /** Returns a stub for one call. Its deadline is 30 s from now. */
  private static AccountBlockingStub accounts(Channel channel, UUID idempotencyKey) {
    var metadata = new Metadata();
    metadata.put(IDEMPOTENCY_KEY, idempotencyKey.toString());
    return AccountGrpc.newBlockingStub(channel)
        .withInterceptors(MetadataUtils.newAttachHeadersInterceptor(metadata))
        .withDeadlineAfter(30, TimeUnit.SECONDS);
  }

  /** Returns the detail with the error's reason, or throws the error if there is none. */
  private static ErrorInfo errorInfo(StatusRuntimeException error)
      throws InvalidProtocolBufferException {
    var status = StatusProto.fromThrowable(error);
    if (status != null) {
      for (var detail : status.getDetailsList()) {
        if (detail.is(ErrorInfo.class)) {
          return detail.unpack(ErrorInfo.class);
        }
      }
    }
    throw error; // The outcome is unknown.
  }
}
