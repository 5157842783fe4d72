server           = true
bootstrap_expect = {count}
{links}