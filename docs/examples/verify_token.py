import sys

import jwt

url, alg = sys.argv[1:]
keys = jwt.PyJWKClient(url)  # caches the set, so create it once
token = input()
claims = jwt.decode(token, keys.get_signing_key_from_jwt(token), algorithms=[alg], audience="shop")
print(claims["sub"])
