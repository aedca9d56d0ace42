import { Anchor } from '@mantine/core';

/** Everybody who is signed in may download it. */
export function CaCertificateLink() {
  return (
    <Anchor size="sm" href="/api/v1/ca-certificate" download="ca.pem">
      Download CA certificate (ca.pem)
    </Anchor>
  );
}
