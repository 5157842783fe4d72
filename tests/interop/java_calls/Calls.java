// Calls the service `greeter` with gRPC's own balancer, which gets the instances from a control node: for each line of
// input once, with the line as the header `x-user`. Prints the answers, a line each.
//
// Usage: java -cp 'FOLDER/*' Calls.java, with the libraries of pom.xml in the folder and the bootstrap file in
// GRPC_XDS_BOOTSTRAP_CONFIG

import com.google.protobuf.StringValue;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientInterceptors;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.concurrent.TimeUnit;

class Calls {
  private static final Metadata.Key<String> USER = Metadata.Key.of("x-user", Metadata.ASCII_STRING_MARSHALLER);
  private static final MethodDescriptor.Marshaller<StringValue> TEXT =
      ProtoUtils.marshaller(StringValue.getDefaultInstance());
  private static final MethodDescriptor<StringValue, StringValue> HELLO =
      MethodDescriptor.newBuilder(TEXT, TEXT)
          .setType(MethodDescriptor.MethodType.UNARY)
          .setFullMethodName("demo.Greeter/Hello")
          .build();

  public static void main(String[] arguments) throws IOException {
    var channel = Grpc.newChannelBuilder("xds:///greeter", InsecureChannelCredentials.create()).build();
    var lines = new BufferedReader(new InputStreamReader(System.in));
    for (String user; (user = lines.readLine()) != null; ) {
      System.out.println(once(channel, user));
    }
    channel.shutdownNow();
  }

  private static String once(Channel channel, String user) {
    var headers = new Metadata();
    headers.put(USER, user);
    var called = ClientInterceptors.intercept(channel, MetadataUtils.newAttachHeadersInterceptor(headers));
    var options = CallOptions.DEFAULT.withDeadlineAfter(30, TimeUnit.SECONDS);
    try {
      return ClientCalls.blockingUnaryCall(called, HELLO, options, StringValue.getDefaultInstance()).getValue();
    } catch (StatusRuntimeException error) {
      System.err.println(error);
      return error.getStatus().getCode().toString();
    }
  }
}
