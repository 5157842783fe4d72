    cert_file = "/etc/callboard/control/{role}.pem"
    key_file  = "/etc/callboard/control/{role}-key.pem"
