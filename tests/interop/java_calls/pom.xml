<?xml version="1.0" encoding="UTF-8"?>
<!-- The libraries of the gRPC client in Calls.java, which Java compiles when it starts. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>callboard</groupId>
  <artifactId>calls</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>io.grpc</groupId>
      <artifactId>grpc-xds</artifactId>
      <version>1.86.0</version>
    </dependency>
  </dependencies>
</project>
