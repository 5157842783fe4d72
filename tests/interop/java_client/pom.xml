<?xml version="1.0" encoding="UTF-8"?>
<!-- The libraries of the program in Uses.java, which Java compiles when it starts. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>callboard</groupId>
  <artifactId>uses</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>com.orbitz.consul</groupId>
      <artifactId>consul-client</artifactId>
      <version>1.5.3</version>
    </dependency>
  </dependencies>
</project>
